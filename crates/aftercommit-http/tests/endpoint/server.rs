//! A server that sends scripted bytes, and records its requests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) line: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }
}

pub(crate) enum Reply {
    Bytes(Vec<u8>),
    /// The first bytes, and then the second without end.
    Endless(&'static str, &'static [u8]),
    Close,
    Never,
}

pub(crate) fn status(code: u16, headers: &str, body: impl AsRef<[u8]>) -> Reply {
    let head = format!("HTTP/1.1 {code} Status\r\ncontent-length: {}\r\n{headers}\r\n", body.as_ref().len());
    Reply::Bytes([head.as_bytes(), body.as_ref()].concat())
}

#[derive(Default)]
pub(crate) struct Log {
    requests: Mutex<Vec<Request>>,
    connections: AtomicUsize,
}

pub(crate) struct Server {
    pub(crate) port: u16,
    log: Arc<Log>,
}

impl Server {
    pub(crate) async fn start(reply: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { port: listener.local_addr().unwrap().port(), log: Arc::default() };
        let log = Arc::clone(&server.log);
        let reply = Arc::new(reply);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                log.connections.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(serve(stream, Arc::clone(&log), reply.clone()));
            }
        });
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("http://localhost:{}/orders", self.port)
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.log.requests.lock().unwrap().clone()
    }

    pub(crate) fn connections(&self) -> usize {
        self.log.connections.load(Ordering::SeqCst)
    }
}

async fn serve(
    stream: TcpStream,
    log: Arc<Log>,
    reply: Arc<dyn Fn(&Request) -> Reply + Send + Sync>,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let request = read(&mut stream).await?;
        log.requests.lock().unwrap().push(request.clone());
        match reply(&request) {
            Reply::Bytes(bytes) => stream.write_all(&bytes).await.ok()?,
            Reply::Endless(head, part) => {
                stream.write_all(head.as_bytes()).await.ok()?;
                while !part.is_empty() {
                    stream.write_all(part).await.ok()?;
                }
                std::future::pending().await
            }
            Reply::Close => return None,
            Reply::Never => std::future::pending().await,
        }
    }
}

async fn read(stream: &mut BufReader<TcpStream>) -> Option<Request> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok().filter(|length| *length > 0)?;
        if line == "\r\n" {
            break;
        }
        lines.push(line.trim_end_matches("\r\n").to_owned());
    }
    let line = lines.remove(0);
    let headers = lines.iter().map(|line| line.split_once(": ").unwrap());
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut request = Request { line, headers, body: Vec::new() };
    request.body = vec![0; request.header("content-length").unwrap().parse().unwrap()];
    stream.read_exact(&mut request.body).await.ok()?;
    Some(request)
}
