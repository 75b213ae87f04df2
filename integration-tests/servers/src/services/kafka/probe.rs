//! Readiness checks in the Kafka protocol.

use std::io::{Read, Write};
use std::net::Ipv4Addr;

use crate::error::{Context, Error, Result};
use crate::services::probe::connect;

const CORRELATION: [u8; 4] = *b"ac42";

/// A Metadata request (key 3, version 4) without topics or client id. The response lists the available brokers.
const REQUEST: [u8; 19] = [0, 0, 0, 15, 0, 3, 0, 4, b'a', b'c', b'4', b'2', 0xFF, 0xFF, 0, 0, 0, 0, 0];

/// Succeeds if the broker at `HOST:PORT` is serving. Its port opens earlier than that.
pub(crate) fn check_ready(address: &str) -> Result<()> {
    if lists_broker(address)? {
        return Ok(());
    }
    Err(Error::new(format!("kafka on {address} lists no broker yet")))
}

/// A listener on this port of 127.0.0.1 accepts connections, whatever its security protocol.
pub(crate) fn accepts(port: u16) -> Result<()> {
    let connected = connect((Ipv4Addr::LOCALHOST, port));
    connected.map(drop).with_context(|| format!("connecting to kafka's listener on port {port}"))
}

/// Whether the broker at `HOST:PORT` lists any broker. Fails if it does not respond.
pub(crate) fn lists_broker(address: &str) -> Result<bool> {
    let response = send(address).with_context(|| format!("probing kafka on {address}"))?;
    let part = |at: usize| response.get(at..at + 4).and_then(|bytes| <[u8; 4]>::try_from(bytes).ok());
    match (part(0), part(8)) {
        (Some(CORRELATION), Some(brokers)) => Ok(i32::from_be_bytes(brokers) > 0),
        _ => Err(Error::new(format!("{address} does not speak Kafka's protocol"))),
    }
}

fn send(address: &str) -> std::io::Result<Vec<u8>> {
    let mut stream = connect(address)?;
    stream.write_all(&REQUEST)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut response = Vec::new();
    stream.take(u64::from(u32::from_be_bytes(size).min(65_536))).read_to_end(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::probe::with_mock;

    fn probe_with(response: &'static [u8]) -> Result<()> {
        with_mock(REQUEST.len(), response, check_ready)
    }

    #[test]
    fn probe_requires_metadata_that_lists_a_broker() {
        probe_with(b"\0\0\0\x0cac42\0\0\0\0\0\0\0\x01").unwrap();
        let text = |response| probe_with(response).unwrap_err().to_string();
        assert!(text(b"\0\0\0\x0cac42\0\0\0\0\0\0\0\0").contains("no broker yet"));
        assert!(text(b"HTTP/1.1 400 Bad Request\r\n\r\n").contains("does not speak"));
        assert!(text(b"\0\0\0\x02ac").contains("does not speak"));
    }

    #[test]
    fn connection_error_names_the_address() {
        let port = crate::ports::reserve().unwrap();
        let address = format!("127.0.0.1:{}", port.get());
        assert!(check_ready(&address).unwrap_err().to_string().contains(&address));
    }
}
