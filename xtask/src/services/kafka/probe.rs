//! Whether Kafka serves, asked in its protocol.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::error::{Doing, Error, Result};

const PATIENCE: Duration = Duration::from_secs(5);
const CORRELATION: [u8; 4] = *b"ac42";

/// Metadata (key 3) version 4 of no topic, without client id: the answer lists the brokers that clients may use.
const REQUEST: [u8; 19] = [0, 0, 0, 15, 0, 3, 0, 4, b'a', b'c', b'4', b'2', 0xFF, 0xFF, 0, 0, 0, 0, 0];

/// The broker at `HOST:PORT` answers and counts itself as one that serves; before that its port is open already.
pub(crate) fn serves(address: &str) -> Result<()> {
    if knows_itself(address)? {
        return Ok(());
    }
    Err(Error::new(format!("kafka on {address} knows no broker yet")))
}

/// A listener on this port of 127.0.0.1 accepts connections, whatever its security protocol.
pub(crate) fn accepts(port: u16) -> Result<()> {
    let connected = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), PATIENCE);
    connected.map(drop).doing(|| format!("connecting to kafka's listener on port {port}"))
}

/// Whether the broker at `HOST:PORT`, which must answer, counts itself as one that serves.
pub(crate) fn knows_itself(address: &str) -> Result<bool> {
    let answer = ask(address).doing(|| format!("asking kafka on {address}"))?;
    let part = |at: usize| answer.get(at..at + 4).and_then(|bytes| <[u8; 4]>::try_from(bytes).ok());
    match (part(0), part(8)) {
        (Some(CORRELATION), Some(brokers)) => Ok(i32::from_be_bytes(brokers) > 0),
        _ => Err(Error::new(format!("{address} does not speak Kafka's protocol"))),
    }
}

fn ask(address: &str) -> std::io::Result<Vec<u8>> {
    let target = address.to_socket_addrs()?.next().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
    let mut stream = TcpStream::connect_timeout(&target, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.write_all(&REQUEST)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut answer = Vec::new();
    stream.take(u64::from(u32::from_be_bytes(size).min(65_536))).read_to_end(&mut answer)?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// What a port that answers like this is taken for.
    fn of_answer(answer: &'static [u8]) -> Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; REQUEST.len()]).unwrap();
            stream.write_all(answer).unwrap();
        });
        let result = serves(&address);
        server.join().unwrap();
        result
    }

    #[test]
    fn only_a_kafka_that_knows_a_broker_serves() {
        of_answer(b"\0\0\0\x0cac42\0\0\0\0\0\0\0\x01").unwrap();
        let text = |answer| of_answer(answer).unwrap_err().to_string();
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
