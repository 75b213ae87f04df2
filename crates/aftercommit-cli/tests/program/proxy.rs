//! A reverse proxy that responds with 502 when its upstream fails, and lets a test act between a commit and its response.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread;

use test_servers::ports::{Reserved, reserve};

const BAD_GATEWAY: &[u8] = b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

#[derive(Clone, Default)]
pub(crate) struct Proxy {
    /// Gets the next success of any upstream.
    interceptor: Arc<Mutex<Option<Sender<Success>>>>,
}

/// A response that the proxy has not forwarded yet. If it is dropped, the proxy responds with 502.
pub(crate) struct Success {
    /// The port of the application that responded.
    pub(crate) upstream: u16,
    release: Sender<()>,
}

impl Success {
    pub(crate) fn forward(self) {
        self.release.send(()).unwrap();
    }
}

impl Proxy {
    /// Returns a new port, whose requests go to `upstream`.
    pub(crate) fn listen(&self, upstream: &Reserved) -> Reserved {
        let upstream = upstream.get();
        let port = reserve().unwrap();
        let listener = TcpListener::bind(("127.0.0.1", port.get())).unwrap();
        let proxy = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = proxy.clone();
                thread::spawn(move || proxy.serve(&client, upstream));
            }
        });
        port
    }

    pub(crate) fn intercept_next_success(&self) -> Receiver<Success> {
        let (sender, receiver) = mpsc::channel();
        *self.interceptor.lock().unwrap() = Some(sender);
        receiver
    }

    fn serve(&self, mut client: &TcpStream, upstream: u16) -> Option<()> {
        let request = Request::read(client)?;
        let response = request.send(upstream).filter(|response| self.may_forward(response, upstream));
        client.write_all(response.as_deref().unwrap_or(BAD_GATEWAY)).ok()
    }

    /// Waits for the test's decision if it intercepts this response.
    fn may_forward(&self, response: &[u8], upstream: u16) -> bool {
        let interceptor = self.interceptor.lock().unwrap().take_if(|_| response.starts_with(b"HTTP/1.1 2"));
        let Some(interceptor) = interceptor else { return true };
        let (release, released) = mpsc::channel();
        interceptor.send(Success { upstream, release }).is_ok() && released.recv().is_ok()
    }
}

/// An HTTP request with a `content-length`.
pub(crate) struct Request {
    head: Vec<String>,
    body: Vec<u8>,
}

impl Request {
    /// `None` if the connection closes first.
    pub(crate) fn read(stream: &TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let mut request = Self { head: lines.collect(), body: Vec::new() };
        let length = request.header("content-length")?.parse().ok()?;
        request.body.resize(length, 0);
        reader.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.iter().filter_map(|line| line.split_once(": "));
        headers.find_map(|(header, value)| header.eq_ignore_ascii_case(name).then_some(value))
    }

    /// The response ends where the upstream closes the connection, so it needs no parsing.
    fn send(&self, port: u16) -> Option<Vec<u8>> {
        let head = format!("{}\r\nconnection: close\r\n\r\n", self.head.join("\r\n"));
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.write_all(&[head.as_bytes(), self.body.as_slice()].concat()).ok()?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).ok()?;
        (!response.is_empty()).then_some(response)
    }
}
