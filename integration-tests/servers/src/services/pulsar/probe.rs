//! A readiness check in the Pulsar protocol.

use std::io::{Read, Write};

use crate::error::{Context, Error, Result};
use crate::services::probe::connect;

/// CONNECT, as protobuf: type 2, and in field 2 the client's version `ac` with protocol version 19.
const CONNECT: [u8; 10] = [0x08, 2, 0x12, 6, 0x0A, 2, b'a', b'c', 0x20, 19];
/// The prefixes of valid responses: CONNECTED, or ERROR for an unauthenticated client.
const RESPONSES: [[u8; 2]; 2] = [[0x08, 3], [0x08, 14]];

/// Succeeds if the server at `HOST:PORT` speaks the Pulsar protocol.
pub(crate) fn check_protocol(address: &str) -> Result<()> {
    let response = send(address).with_context(|| format!("probing pulsar on {address}"))?;
    match response.get(8..10) {
        Some(kind) if RESPONSES.iter().any(|known| known == kind) => Ok(()),
        _ => Err(Error::new(format!("{address} does not speak Pulsar's protocol"))),
    }
}

fn send(address: &str) -> std::io::Result<[u8; 10]> {
    let mut stream = connect(address)?;
    // The frame size, then the command size.
    stream.write_all(&[0, 0, 0, 14, 0, 0, 0, 10])?;
    stream.write_all(&CONNECT)?;
    let mut response = [0; 10];
    stream.read_exact(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::probe::with_mock;

    fn probe_with(response: &'static [u8]) -> Result<()> {
        with_mock(18, response, check_protocol)
    }

    #[test]
    fn probe_requires_a_pulsar_protocol_response() {
        probe_with(b"\0\0\0\x0f\0\0\0\x0b\x08\x03\x1a\x07\x0a\x03abc").unwrap();
        probe_with(b"\0\0\0\x0f\0\0\0\x0b\x08\x0e\x72\x07\x0a\x03abc").unwrap();
        let text = |response| probe_with(response).unwrap_err().to_string();
        assert!(text(b"HTTP/1.1 400 Bad Request\r\n\r\n").contains("does not speak"));
    }

    #[test]
    fn connection_error_names_the_address() {
        let port = crate::ports::reserve().unwrap();
        let address = format!("127.0.0.1:{}", port.get());
        assert!(check_protocol(&address).unwrap_err().to_string().contains(&address));
    }
}
