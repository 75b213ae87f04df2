//! A TCP proxy that adds a fixed delay to each round trip, without limiting bandwidth.
//!
//! It uses threads, because tokio's timers round up to whole milliseconds. The whole delay is in the direction of the
//! server, so a round trip costs one sleep.
//!
//! It runs in the benchmark's process and shares its CPUs. Filling and verification connect directly, and the broker stays
//! local. The reported round trip is the median of 101 `SELECT 1`.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

const BUFFER: usize = 64 * 1024;

/// Bytes, and when to forward them.
type Chunk = (Instant, Vec<u8>);

/// Dropping it closes the listener. Open connections continue until either side closes them.
pub(crate) struct Proxy {
    address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Proxy {
    /// Listens on a free loopback port.
    pub(crate) fn start(server: impl ToSocketAddrs, delay: Duration) -> io::Result<Self> {
        let server: Vec<_> = server.to_socket_addrs()?.collect();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, is_closed: Arc::default() };
        let is_closed = Arc::clone(&proxy.is_closed);
        spawn(move || {
            for client in listener.incoming().take_while(|_| !is_closed.load(Ordering::Acquire)) {
                if let Err(error) = client.and_then(|client| forward(client, &server, delay)) {
                    eprintln!("the proxy failed to forward a connection: {error}");
                }
            }
        })?;
        Ok(proxy)
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Release);
        // Wakes the thread that is blocked in `accept`.
        let _ = TcpStream::connect(self.address);
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("proxy".to_owned()).spawn(work).map(drop)
}

/// Requests are read and written by separate threads, so that pipelined chunks wait concurrently.
fn forward(client: TcpStream, server: &[SocketAddr], delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_server) = (client.try_clone()?, server.try_clone()?);
    let (sender, receiver) = mpsc::channel();
    spawn(move || read_requests(&from_client, &sender, delay))?;
    spawn(move || write_requests(&receiver, &to_server))?;
    spawn(move || copy_responses(&server, &client))
}

fn read_requests(mut client: &TcpStream, chunks: &Sender<Chunk>, delay: Duration) {
    let mut buffer = vec![0; BUFFER];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        if chunks.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
            break;
        }
    }
}

fn write_requests(chunks: &Receiver<Chunk>, mut server: &TcpStream) {
    for (due, bytes) in chunks {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if server.write_all(&bytes).is_err() {
            break;
        }
    }
    // Fails only if the connection is already closed.
    let _ = server.shutdown(Shutdown::Write);
}

fn copy_responses(mut server: &TcpStream, mut client: &TcpStream) {
    let mut buffer = vec![0; BUFFER];
    while let Ok(length @ 1..) = server.read(&mut buffer) {
        if client.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    // Also ends `read_requests`.
    let _ = client.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_pipelined_bytes_in_order_after_the_delay() {
        const DELAY: Duration = Duration::from_millis(2);
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = Proxy::start(server.local_addr().unwrap(), DELAY).unwrap();
        let mut client = TcpStream::connect(proxy.address()).unwrap();
        let (mut peer, _) = server.accept().unwrap();

        let began = Instant::now();
        client.write_all(b"a").unwrap();
        peer.read_exact(&mut [0]).unwrap();
        assert!(began.elapsed() >= DELAY);

        // The proxy accepts everything before the server reads, and passes on the end of the stream.
        let sent: Vec<u8> = (0..250_000_u32).flat_map(u32::to_le_bytes).collect();
        client.write_all(&sent).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        peer.read_to_end(&mut received).unwrap();
        assert!(received == sent);

        peer.write_all(b"response").unwrap();
        drop(peer);
        assert_eq!(io::read_to_string(client).unwrap(), "response");
    }
}
