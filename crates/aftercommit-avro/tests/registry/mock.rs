//! A schema registry on loopback, with responses set by the test.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Default)]
struct State {
    responses: HashMap<String, (u16, String)>,
    requests: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct Mock {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let server = mock.clone();
        tokio::spawn(async move {
            loop {
                server.serve(listener.accept().await.unwrap().0).await;
            }
        });
        mock
    }

    pub(crate) fn respond(&self, path: &str, status: u16, body: &str) {
        self.state.lock().unwrap().responses.insert(path.to_owned(), (status, body.to_owned()));
    }

    pub(crate) fn schema(&self, id: u32, response: &Value) {
        self.respond(&format!("/schemas/ids/{id}"), 200, &response.to_string());
    }

    /// The request line and headers of each request so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }

    async fn serve(&self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        let mut request = String::new();
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        let (status, body) = {
            let mut state = self.state.lock().unwrap();
            let response = state.responses.get(request.split(' ').nth(1).unwrap()).cloned();
            state.requests.push(request);
            response.unwrap_or_else(|| (404, json!({ "error_code": 40403, "message": "" }).to_string()))
        };
        let kind = if body.starts_with('{') { "application/vnd.schemaregistry.v1+json" } else { "text/html" };
        let headers = format!("content-type: {kind}\r\ncontent-length: {}\r\nconnection: close", body.len());
        stream.write_all(format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").as_bytes()).await.unwrap();
    }
}
