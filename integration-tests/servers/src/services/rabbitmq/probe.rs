//! Readiness checks for AMQP and the management API.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use crate::error::{Context, Error, Result};
use crate::services::probe;

/// An AMQP 0-9-1 server responds to the protocol header with a method frame (type 1): `connection.start`.
pub(crate) fn amqp(port: u16) -> Result<()> {
    let mut response = [0];
    let mut stream = connect(port)?;
    stream
        .write_all(b"AMQP\x00\x00\x09\x01")
        .and_then(|()| stream.read_exact(&mut response))
        .with_context(|| format!("speaking AMQP on port {port}"))?;
    match response {
        [1] => Ok(()),
        [other] => Err(Error::new(format!("port {port} does not speak AMQP 0-9-1 (responded with {other})"))),
    }
}

/// The management API serves an authenticated request.
pub(crate) fn management(port: u16) -> Result<()> {
    // guest:guest
    let request =
        "GET /api/overview HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n";
    let mut status = [0; 12];
    let mut stream = connect(port)?;
    stream
        .write_all(request.as_bytes())
        .and_then(|()| stream.read_exact(&mut status))
        .with_context(|| format!("speaking HTTP on port {port}"))?;
    if status.ends_with(b" 200") {
        return Ok(());
    }
    Err(Error::new(format!("management on port {port} responded with {}", String::from_utf8_lossy(&status))))
}

pub(crate) fn connect(port: u16) -> Result<TcpStream> {
    probe::connect((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("connecting to port {port}"))
}
