//! Reads a broker's feature levels, which need no authentication. Kafka's protocol has no request for the version.

use std::collections::BTreeMap;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// `ApiVersions` (18) in version 3, from a client called `lab`.
const REQUEST: &[u8] = b"\0\x12\0\x03\0\0\0\0\0\x03lab\0\x04lab\x021\0";
/// The feature whose level grows with each release.
const METADATA: &[u8] = b"metadata.version";
/// The response's tagged fields that list the features.
const SUPPORTED_FEATURES: usize = 0;
const FINALIZED_FEATURES: usize = 2;

/// Describes the metadata version in use and the highest that the broker supports. Needs a plaintext listener.
pub(super) async fn levels(address: (&str, u16)) -> Option<String> {
    let mut server = TcpStream::connect(address).await.ok()?;
    let length = u32::try_from(REQUEST.len()).ok()?;
    server.write_all(&length.to_be_bytes()).await.ok()?;
    server.write_all(REQUEST).await.ok()?;
    let length = server.read_u32().await.ok()?.min(1 << 16);
    let mut response = vec![0; usize::try_from(length).ok()?];
    server.read_exact(&mut response).await.ok()?;
    let (known, used) = features(&response)?;
    Some(format!("metadata.version {used} in use, up to {known} known"))
}

/// The highest supported level and the finalised level.
fn features(response: &[u8]) -> Option<(i16, i16)> {
    // The correlation id and the error code.
    let mut body = Reader(response.strip_prefix(&[0; 6])?);
    for _ in 0..body.compact_length()? {
        // An API's key and its range of versions.
        body.bytes(6)?;
        body.tagged_fields()?;
    }
    let _throttle_time = body.bytes(4)?;
    let fields = body.tagged_fields()?;
    let [_, known] = metadata_levels(fields.get(&SUPPORTED_FEATURES)?)?;
    // This list has the maximum first.
    let [used, _] = metadata_levels(fields.get(&FINALIZED_FEATURES)?)?;
    Some((known, used))
}

/// The two levels of `metadata.version` in a list of features.
fn metadata_levels(list: &[u8]) -> Option<[i16; 2]> {
    let mut list = Reader(list);
    for _ in 0..list.compact_length()? {
        let length = list.compact_length()?;
        let name = list.bytes(length)?;
        let levels = [list.int16()?, list.int16()?];
        list.tagged_fields()?;
        if name == METADATA {
            return Some(levels);
        }
    }
    None
}

/// The unread part of a response. Each method returns `None` if that ends too early.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn int16(&mut self) -> Option<i16> {
        self.bytes(2)?.try_into().ok().map(i16::from_be_bytes)
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.bytes(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// The length of a list or string is sent plus one, because 0 means null.
    fn compact_length(&mut self) -> Option<usize> {
        self.varint()?.checked_sub(1)
    }

    fn tagged_fields(&mut self) -> Option<BTreeMap<usize, &'a [u8]>> {
        let mut fields = BTreeMap::new();
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let length = self.varint()?;
            fields.insert(tag, self.bytes(length)?);
        }
        Some(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_levels_are_parsed_from_an_api_versions_response() {
        let mut response = b"\0\0\0\0\0\0\x02\0\x12\0\0\0\x04\0\0\0\0\0\x02".to_vec();
        response.extend(b"\0\x17\x02\x11metadata.version\0\x07\0\x1e\0");
        response.extend(b"\x02\x17\x02\x11metadata.version\0\x1d\0\x07\0");
        assert_eq!(features(&response), Some((30, 29)));
        for length in 0..response.len() {
            assert_eq!(features(&response[..length]), None, "truncated at {length}");
        }
        response[5] = 35;
        assert_eq!(features(&response), None, "unsupported request version");
    }
}
