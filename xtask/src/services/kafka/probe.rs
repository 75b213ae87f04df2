//! Readiness checks in the Kafka protocol.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::error::{Doing, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(5);
const CORRELATION: [u8; 4] = *b"ac42";

/// A Metadata request (key 3, version 4) without topics or client id. The response lists the available brokers.
const REQUEST: [u8; 19] = [0, 0, 0, 15, 0, 3, 0, 4, b'a', b'c', b'4', b'2', 0xFF, 0xFF, 0, 0, 0, 0, 0];

/// Succeeds if the broker at `HOST:PORT` is serving. Its port opens earlier than that.
pub(crate) fn serves(address: &str) -> Result<()> {
    if lists_broker(address)? {
        return Ok(());
    }
    Err(Error::new(format!("kafka on {address} lists no broker yet")))
}

/// A listener on this port of 127.0.0.1 accepts connections, whatever its security protocol.
pub(crate) fn accepts(port: u16) -> Result<()> {
    let connected = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), TIMEOUT);
    connected.map(drop).doing(|| format!("connecting to kafka's listener on port {port}"))
}

/// Whether the broker at `HOST:PORT` lists any broker. Fails if it does not respond.
pub(crate) fn lists_broker(address: &str) -> Result<bool> {
    let response = send(address).doing(|| format!("probing kafka on {address}"))?;
    let part = |at: usize| response.get(at..at + 4).and_then(|bytes| <[u8; 4]>::try_from(bytes).ok());
    match (part(0), part(8)) {
        (Some(CORRELATION), Some(brokers)) => Ok(i32::from_be_bytes(brokers) > 0),
        _ => Err(Error::new(format!("{address} does not speak Kafka's protocol"))),
    }
}

fn send(address: &str) -> std::io::Result<Vec<u8>> {
    let target = address.to_socket_addrs()?.next().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
    let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(&REQUEST)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut response = Vec::new();
    stream.take(u64::from(u32::from_be_bytes(size).min(65_536))).read_to_end(&mut response)?;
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
            stream.read_exact(&mut [0; REQUEST.len()]).unwrap();
            stream.write_all(response).unwrap();
        });
        let result = serves(&address);
        server.join().unwrap();
        result
    }

    #[test]
    fn only_a_kafka_that_knows_a_broker_serves() {
        probe_with(b"\0\0\0\x0cac42\0\0\0\0\0\0\0\x01").unwrap();
        let text = |response| probe_with(response).unwrap_err().to_string();
        assert!(text(b"\0\0\0\x0cac42\0\0\0\0\0\0\0\0").contains("no broker yet"));
        assert!(text(b"HTTP/1.1 400 Bad Request\r\n\r\n").contains("does not speak"));
        assert!(text(b"\0\0\0\x02ac").contains("does not speak"));
    }

    #[test]
    fn nobody_there_is_told_with_the_address() {
        let port = crate::ports::reserve().unwrap();
        let address = format!("127.0.0.1:{}", port.get());
        assert!(serves(&address).unwrap_err().to_string().contains(&address));
    }
}
