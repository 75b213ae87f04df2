//! Compressed bodies. RocketMQ's classic Java client compresses every body above 4 KiB.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::{GzDecoder, ZlibDecoder, ZlibEncoder};

/// Sixteen times the default size limit. Without a bound, one small message could exhaust the memory.
pub(super) const MAX_DECOMPRESSED: usize = 64 << 20;

/// The proxy reports every algorithm as GZIP, so the first bytes decide.
pub(super) fn decompress(body: &[u8]) -> io::Result<Bytes> {
    match body {
        [0x1f, 0x8b, ..] => read(GzDecoder::new(body)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => read(zstd::Decoder::new(body)?),
        [0x04, 0x22, 0x4d, 0x18, ..] => {
            let mut decoder = lz4::Decoder::new(body)?;
            let plain = read(&mut decoder)?;
            // Only `finish` reports a truncated frame.
            decoder.finish().1.map(|()| plain)
        }
        _ => read(ZlibDecoder::new(body)),
    }
}

/// Uses zlib, which other clients assume when a message names no algorithm.
pub(super) fn compress(body: &[u8]) -> io::Result<Bytes> {
    read(ZlibEncoder::new(body, flate2::Compression::default()))
}

fn read(reader: impl Read) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    reader.take(MAX_DECOMPRESSED as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_DECOMPRESSED {
        return Err(io::Error::other(format!("the result exceeds {MAX_DECOMPRESSED} bytes")));
    }
    Ok(bytes.into())
}
