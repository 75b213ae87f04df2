mod bytes;
mod controls;
mod forwarding;
mod triggers;

use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::Proxy;

/// A proxy and an upstream listener, so that tests control both ends of each connection.
struct Fixture {
    proxy: Proxy,
    server: TcpListener,
}

impl Fixture {
    async fn new() -> Self {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let proxy = Proxy::start(server.local_addr().unwrap()).unwrap();
        Self { proxy, server }
    }

    async fn client(&self) -> TcpStream {
        TcpStream::connect(self.proxy.addr()).await.unwrap()
    }

    /// Both ends of a new connection.
    async fn pair(&self) -> (TcpStream, TcpStream) {
        let client = self.client().await;
        let (server, _) = with_timeout(self.server.accept()).await.unwrap();
        (client, server)
    }
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("timed out after a minute")
}

async fn send(to: &mut TcpStream, bytes: &[u8]) {
    to.write_all(bytes).await.unwrap();
}

async fn assert_receives(stream: &mut TcpStream, bytes: &[u8]) {
    let mut received = vec![0; bytes.len()];
    with_timeout(stream.read_exact(&mut received)).await.unwrap();
    assert_eq!(received, bytes);
}

/// Reads until a clean close.
async fn read_to_close(stream: &mut TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    with_timeout(stream.read_to_end(&mut received)).await.unwrap();
    received
}

/// Asserts a reset after any remaining bytes.
async fn assert_reset(stream: &mut TcpStream) {
    let outcome = with_timeout(stream.read_to_end(&mut Vec::new())).await;
    assert_eq!(outcome.map_err(|e| e.kind()), Err(ErrorKind::ConnectionReset));
}

async fn assert_round_trip(client: &mut TcpStream, server: &mut TcpStream) {
    send(client, b"question").await;
    assert_receives(server, b"question").await;
    send(server, b"answer").await;
    assert_receives(client, b"answer").await;
}

/// Asserts that the connection is open and has no data.
fn assert_idle(stream: &TcpStream) {
    let outcome = stream.try_read(&mut [0; 16]);
    assert!(matches!(&outcome, Err(e) if e.kind() == ErrorKind::WouldBlock), "{outcome:?}");
}

async fn assert_refused(proxy: &Proxy) {
    let outcome: io::Result<TcpStream> = with_timeout(TcpStream::connect(proxy.addr())).await;
    assert_eq!(outcome.map(|_| ()).map_err(|e| e.kind()), Err(ErrorKind::ConnectionRefused));
}
