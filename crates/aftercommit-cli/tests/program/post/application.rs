//! An application in the test's process, which may break the rule of verified delivery.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use test_servers::ports::{Reserved, reserve};

use crate::service::query;

/// Takes a request's message id, and returns the response's status.
type Handler = Arc<dyn Fn(&str) -> u16 + Send + Sync>;

struct Request {
    id: String,
    /// The content type, the encoding if there is one, and the body.
    content: String,
}

pub(super) struct Application {
    port: Reserved,
    requests: Arc<Mutex<Vec<Request>>>,
    handler: Arc<Mutex<Handler>>,
}

impl Application {
    /// It refuses connections until it [listens](Self::listen).
    pub(super) fn new() -> Self {
        Self {
            port: reserve().unwrap(),
            requests: Arc::default(),
            handler: Arc::new(Mutex::new(Arc::new(|_| 204))),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/orders", self.port.get())
    }

    pub(super) fn listen(&self, handler: impl Fn(&str) -> u16 + Send + Sync + 'static) {
        self.deploy(handler);
        let listener = TcpListener::bind(("127.0.0.1", self.port.get())).unwrap();
        let requests = Arc::clone(&self.requests);
        let handler = Arc::clone(&self.handler);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let requests = Arc::clone(&requests);
                let handler = Arc::clone(&handler);
                thread::spawn(move || serve(&stream, &requests, &handler));
            }
        });
    }

    pub(super) fn deploy(&self, handler: impl Fn(&str) -> u16 + Send + Sync + 'static) {
        *self.handler.lock().unwrap() = Arc::new(handler);
    }

    /// The message id of each request, sorted.
    pub(super) fn requests(&self) -> Vec<String> {
        self.sorted(|request| request.id.clone())
    }

    pub(super) fn contents(&self) -> Vec<String> {
        self.sorted(|request| request.content.clone())
    }

    fn sorted(&self, part: fn(&Request) -> String) -> Vec<String> {
        let mut parts = Vec::from_iter(self.requests.lock().unwrap().iter().map(part));
        parts.sort();
        parts
    }
}

/// The response's body repeats the request's head.
fn serve(mut stream: &TcpStream, requests: &Mutex<Vec<Request>>, handler: &Mutex<Handler>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let head = Vec::from_iter(lines);
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ")?.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let id = header("webhook-id: c:")?;
        let encoding = header("content-encoding: ").unwrap_or("");
        let content = format!("{}{encoding} {}", header("content-type: ")?, String::from_utf8_lossy(&body));
        requests.lock().unwrap().push(Request { id: id.to_owned(), content });
        let handler = Arc::clone(&handler.lock().unwrap());
        let status = handler(id);
        let body = if status == 204 {
            String::new()
        } else {
            format!("{} {}", head[0], header("authorization: ").unwrap_or(""))
        };
        let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).ok()?;
    }
}

/// The statement with which an application claims a new message.
fn claim(id: &str) -> String {
    format!("INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('c', '{id}')")
}

/// Commits the inbox record and one row of `effects`.
pub(super) fn commit(database: &str, id: &str) -> u16 {
    query(database, &format!("BEGIN; {}; INSERT INTO effects VALUES ('{id}'); COMMIT", claim(id)));
    204
}

/// Commits the inbox record alone, as under autocommit.
pub(super) fn fail_after_claim(database: &str, id: &str) -> u16 {
    query(database, &claim(id));
    500
}
