//! Reads a broker's feature levels, which need no authentication. Kafka's protocol has no request for the version.
//!
//! The response is parsed by hand, because `kafka-protocol` is large and otherwise needed only for OAuth.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// `ApiVersions` (18) in version 3, from a client called `lab`.
const REQUEST: &[u8] = b"\0\x12\0\x03\0\0\0\0\0\x03lab\0\x04lab\x021\0";
/// The feature whose level grows with each release.
const METADATA: &[u8] = b"metadata.version";

/// Describes the metadata version in use and the highest that the broker supports. Needs a plaintext listener.
pub(super) async fn levels(address: (&str, u16)) -> Option<String> {
    let mut server = TcpStream::connect(address).await.ok()?;
    let length = u32::try_from(REQUEST.len()).ok()?;
    server.write_all(&length.to_be_bytes()).await.ok()?;
    server.write_all(REQUEST).await.ok()?;
    let length = server.read_u32().await.ok()?.min(1 << 16);
    let mut response = vec![0; usize::try_from(length).ok()?];
    server.read_exact(&mut response).await.ok()?;
    let (known, used) = Cursor(&response).features()?;
    Some(format!("metadata.version {used} in use, up to {known} known"))
}

struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<i16> {
        Some(i16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    /// An unsigned LEB128 varint.
    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..28).step_by(7) {
            let byte = usize::from(self.take(1)?[0]);
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// The length of a compact array or string; 0 for null.
    fn count(&mut self) -> Option<usize> {
        Some(self.varint()?.saturating_sub(1))
    }

    fn skip_tags(&mut self) -> Option<()> {
        for _ in 0..self.varint()? {
            self.varint()?;
            let length = self.varint()?;
            self.take(length)?;
        }
        Some(())
    }

    /// The highest supported level and the finalised level.
    fn features(mut self) -> Option<(i16, i16)> {
        // The correlation id and the error code.
        if self.take(6)?.ends_with(&[0, 0]) {
            for _ in 0..self.count()? {
                self.take(6)?;
                self.skip_tags()?;
            }
            self.take(4)?;
            let (mut known, mut used) = (None, None);
            for _ in 0..self.varint()? {
                let (tag, length) = (self.varint()?, self.varint()?);
                let value = Self(self.take(length)?);
                match tag {
                    // Supported features: minimum, then maximum.
                    0 => known = value.level(METADATA).map(|levels| levels.1),
                    // Finalised features: maximum, then minimum.
                    2 => used = value.level(METADATA).map(|levels| levels.0),
                    _ => {}
                }
            }
            return known.zip(used);
        }
        None
    }

    fn level(mut self, name: &[u8]) -> Option<(i16, i16)> {
        for _ in 0..self.count()? {
            let length = self.count()?;
            let found = self.take(length)?;
            let levels = (self.number()?, self.number()?);
            self.skip_tags()?;
            if found == name {
                return Some(levels);
            }
        }
        None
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
        assert_eq!(Cursor(&response).features(), Some((30, 29)));
        for length in 0..response.len() {
            assert_eq!(Cursor(&response[..length]).features(), None, "truncated at {length}");
        }
        response[5] = 35;
        assert_eq!(Cursor(&response).features(), None, "unsupported request version");
    }
}
