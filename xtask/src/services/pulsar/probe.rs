//! A readiness check in the Pulsar protocol.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::error::{Doing, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(5);
/// CONNECT, as protobuf: type 2, and in field 2 the client's version `ac` with protocol version 19.
const CONNECT: [u8; 10] = [0x08, 2, 0x12, 6, 0x0A, 2, b'a', b'c', 0x20, 19];
/// The prefixes of valid responses: CONNECTED, or ERROR for an unauthenticated client.
const RESPONSES: [[u8; 2]; 2] = [[0x08, 3], [0x08, 14]];

/// Succeeds if the server at `HOST:PORT` speaks the Pulsar protocol.
pub(crate) fn speaks(address: &str) -> Result<()> {
    let response = send(address).doing(|| format!("probing pulsar on {address}"))?;
    match response.get(8..10) {
        Some(kind) if RESPONSES.iter().any(|known| known == kind) => Ok(()),
        _ => Err(Error::new(format!("{address} does not speak Pulsar's protocol"))),
    }
}

fn send(address: &str) -> std::io::Result<[u8; 10]> {
    let target = address.to_socket_addrs()?.next().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
    let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    // The frame size, then the command size.
    stream.write_all(&[0, 0, 0, 14, 0, 0, 0, 10])?;
    stream.write_all(&CONNECT)?;
    let mut response = [0; 10];
    stream.read_exact(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Probes a server that sends this response.
    fn probe_with(response: &'static [u8]) -> Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; 18]).unwrap();
            stream.write_all(response).unwrap();
        });
        let result = speaks(&address);
        server.join().unwrap();
        result
    }

    #[test]
    fn only_what_answers_as_pulsar_does_speaks_its_protocol() {
        probe_with(b"\0\0\0\x0f\0\0\0\x0b\x08\x03\x1a\x07\x0a\x03abc").unwrap();
        probe_with(b"\0\0\0\x0f\0\0\0\x0b\x08\x0e\x72\x07\x0a\x03abc").unwrap();
        let text = |response| probe_with(response).unwrap_err().to_string();
        assert!(text(b"HTTP/1.1 400 Bad Request\r\n\r\n").contains("does not speak"));
    }

    #[test]
    fn nobody_there_is_told_with_the_address() {
        let port = crate::ports::reserve().unwrap();
        let address = format!("127.0.0.1:{}", port.get());
        assert!(speaks(&address).unwrap_err().to_string().contains(&address));
    }
}
