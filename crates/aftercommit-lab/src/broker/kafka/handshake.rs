//! Reads a broker's feature levels, which need no authentication. Kafka's protocol has no request for the version.

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::protocol::Decodable as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// `ApiVersions` (18) in version 3, from a client called `lab`.
const REQUEST: &[u8] = b"\0\x12\0\x03\0\0\0\0\0\x03lab\0\x04lab\x021\0";
/// The feature whose level grows with each release.
const METADATA: &str = "metadata.version";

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
    // The correlation id and the error code are checked first, because the decoder allocates by the lengths that it reads.
    let mut body = response.strip_prefix(&[0; 4]).filter(|body| body.starts_with(&[0; 2]))?;
    let response = ApiVersionsResponse::decode(&mut body, 3).ok()?;
    let known = response.supported_features.iter().find(|feature| &*feature.name == METADATA)?;
    let used = response.finalized_features.iter().find(|feature| &*feature.name == METADATA)?;
    Some((known.max_version, used.max_version_level))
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
