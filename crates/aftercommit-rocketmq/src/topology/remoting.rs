//! Single requests in RocketMQ's remoting protocol, which `mqadmin` uses.
//!
//! A frame is its length, the header's length, a JSON header and a body. Both lengths are 32-bit big-endian.

use std::collections::BTreeMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::proto::code;
use crate::client::sign;
use crate::config::Config;
use crate::error::ClientError;

/// The broker's default limit for a frame.
const MAX_FRAME: u32 = 16 << 20;
/// The protocol's number for RocketMQ 5.0.0.
const VERSION: i32 = 413;
const NO_PERMISSION: i32 = 16;

#[derive(Debug)]
pub(super) struct Response {
    pub(super) header: Value,
    pub(super) body: Vec<u8>,
}

/// Sends a request on a new connection. If cancelled, the request may still be applied.
pub(super) async fn request(
    config: &Config,
    address: &str,
    code: i32,
    fields: &[(&str, &str)],
    body: &str,
) -> Result<Response, ClientError> {
    let exchange = async {
        let mut stream = timeout(config.connect_timeout, TcpStream::connect(address)).await??;
        stream.write_all(&frame(config, code, fields, body)?).await?;
        timeout(config.request_timeout, read(&mut stream)).await?
    };
    let response = exchange.await.map_err(|error| ClientError::transport(address, error.to_string()))?;
    let remark = response.header["remark"].as_str().unwrap_or_default();
    match response.header["code"].as_i64().and_then(|code| i32::try_from(code).ok()) {
        Some(0) => Ok(response),
        Some(NO_PERMISSION) => Err(ClientError::status(address, code::FORBIDDEN, remark)),
        code => Err(ClientError::status(address, code.unwrap_or(-1), remark)),
    }
}

fn frame(config: &Config, code: i32, fields: &[(&str, &str)], body: &str) -> io::Result<Vec<u8>> {
    let mut fields: BTreeMap<_, _> =
        fields.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    if let Some((access_key, secret_key)) = &config.access_keys {
        fields.insert("AccessKey", access_key.clone());
        // The values in the order of their names, then the body.
        let content: String = fields.values().map(String::as_str).chain([body]).collect();
        fields.insert("Signature", STANDARD.encode(sign(secret_key, content.as_bytes())));
    }
    let header = json!({"code": code, "language": "RUST", "version": VERSION, "opaque": 1, "flag": 0, "extFields": fields});
    let header = header.to_string();
    let length = |length: usize| u32::try_from(length).map(u32::to_be_bytes).map_err(io::Error::other);
    let lengths = [length(4 + header.len() + body.len())?, length(header.len())?].concat();
    Ok([&lengths[..], header.as_bytes(), body.as_bytes()].concat())
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Response> {
    let invalid = || io::Error::other("the response is not from a RocketMQ name server or broker");
    let (length, header_length) = (stream.read_u32().await?, stream.read_u32().await?);
    let body_length = length.checked_sub(header_length).and_then(|rest| rest.checked_sub(4));
    let body_length = body_length.filter(|_| length <= MAX_FRAME).ok_or_else(invalid)?;
    let (mut header, mut body) = (vec![0; header_length as usize], vec![0; body_length as usize]);
    stream.read_exact(&mut header).await?;
    stream.read_exact(&mut body).await?;
    Ok(Response { header: serde_json::from_slice(&header).map_err(|_| invalid())?, body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frame_round_trips_and_another_protocol_is_rejected() {
        let config = Config::new("rocketmq://me:hunter@host").unwrap();
        let frame = frame(&config, 105, &[("topic", "orders")], "body").unwrap();
        assert!(!String::from_utf8_lossy(&frame).contains("hunter"));
        let Response { header, body } = read(&mut &frame[..]).await.unwrap();
        assert_eq!((&header["extFields"]["topic"], &body[..]), (&json!("orders"), &b"body"[..]));
        let error = read(&mut &b"HTTP/1.1 400 Bad Request"[..]).await.unwrap_err();
        assert!(error.to_string().contains("not from a RocketMQ"), "{error}");
    }
}
