//! Hand-encoded produce requests, for records that the client library refuses to send.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tokio::task::spawn_blocking;

use crate::support::TIMEOUT;

/// Name and value, as bytes.
pub(crate) type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// One record without a key into partition 0 of a topic.
pub(crate) async fn produce(topic: &str, headers: &[Header<'_>], body: &[u8]) {
    let request = request(topic, &batch(&record(headers, body)));
    let response = spawn_blocking(move || exchange(&request)).await.unwrap();
    // Correlation id, one topic, its name, one partition, its number: then the error code.
    let at = 4 + 4 + 2 + topic.len() + 4 + 4;
    let code = i16::from_be_bytes(response[at..at + 2].try_into().unwrap());
    assert_eq!(code, 0, "the broker returned an error code");
}

fn exchange(request: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(test_servers::services::kafka::bootstrap().unwrap()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response).unwrap();
    response
}

/// A Produce request, version 3, with `acks=all`.
fn request(topic: &str, batch: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend(0_i16.to_be_bytes());
    out.extend(3_i16.to_be_bytes());
    out.extend(7_i32.to_be_bytes());
    out.extend((-1_i16).to_be_bytes());
    out.extend((-1_i16).to_be_bytes());
    out.extend((-1_i16).to_be_bytes());
    out.extend(10_000_i32.to_be_bytes());
    out.extend(1_i32.to_be_bytes());
    out.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
    out.extend(topic.as_bytes());
    out.extend(1_i32.to_be_bytes());
    out.extend(0_i32.to_be_bytes());
    out.extend(sized(batch));
    sized(&out)
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&i32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// A batch of one record, without a producer id.
fn batch(record: &[u8]) -> Vec<u8> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let now = i64::try_from(now).unwrap().to_be_bytes();
    let mut checked = Vec::new();
    checked.extend(0_i16.to_be_bytes());
    checked.extend(0_i32.to_be_bytes());
    checked.extend(now);
    checked.extend(now);
    checked.extend((-1_i64).to_be_bytes());
    checked.extend((-1_i16).to_be_bytes());
    checked.extend((-1_i32).to_be_bytes());
    checked.extend(1_i32.to_be_bytes());
    checked.extend(record);
    let mut counted = Vec::new();
    counted.extend((-1_i32).to_be_bytes());
    counted.push(2);
    counted.extend(crc32c(&checked).to_be_bytes());
    counted.extend(checked);
    [&0_i64.to_be_bytes()[..], &sized(&counted)].concat()
}

fn record(headers: &[Header<'_>], body: &[u8]) -> Vec<u8> {
    let mut out = vec![0];
    varint(0, &mut out);
    varint(0, &mut out);
    bytes(None, &mut out);
    bytes(Some(body), &mut out);
    varint(headers.len().try_into().unwrap(), &mut out);
    for (name, value) in headers {
        bytes(Some(name), &mut out);
        bytes(*value, &mut out);
    }
    let mut record = Vec::new();
    bytes(Some(&out), &mut record);
    record
}

fn bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    varint(bytes.map_or(-1, |bytes| bytes.len().try_into().unwrap()), out);
    out.extend(bytes.unwrap_or_default());
}

/// Zigzag, then seven bits a byte.
fn varint(value: i32, out: &mut Vec<u8>) {
    let mut left = ((value << 1) ^ (value >> 31)).cast_unsigned();
    while left >= 0x80 {
        out.push(left.to_le_bytes()[0] | 0x80);
        left >>= 7;
    }
    out.push(left.to_le_bytes()[0]);
}

fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 & 0_u32.wrapping_sub(crc & 1));
    !bytes.iter().fold(!0_u32, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
}
