//! The connection that readiness checks use.

use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The limit for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn connect(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let target = address.to_socket_addrs()?.next().ok_or(ErrorKind::AddrNotAvailable)?;
    let stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Runs `check` on the address of a server that reads `request_len` bytes and sends `response`.
#[cfg(test)]
pub(super) fn with_mock<T>(request_len: usize, response: &'static [u8], check: fn(&str) -> T) -> T {
    use std::io::{Read, Write};

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut vec![0; request_len]).unwrap();
        stream.write_all(response).unwrap();
    });
    let result = check(&address);
    server.join().unwrap();
    result
}
