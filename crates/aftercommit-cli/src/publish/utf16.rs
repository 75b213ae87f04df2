//! Converts UTF-16 to UTF-8 while it is read.

use std::io::{self, BufRead, Cursor, Read};

/// Replaces invalid input. It is never valid UTF-8, so the error names the line that has it.
const INVALID: u8 = 0xff;

/// Holds one buffer of its source at a time.
pub(super) struct Utf16<R> {
    source: R,
    unit: fn([u8; 2]) -> u16,
    /// The start of a character whose rest is not read yet.
    undecoded: Vec<u8>,
    decoded: Cursor<Vec<u8>>,
}

impl<R: BufRead> Utf16<R> {
    /// `unit` determines the byte order.
    pub(super) fn new(source: R, unit: fn([u8; 2]) -> u16) -> Self {
        Self { source, unit, undecoded: Vec::new(), decoded: Cursor::default() }
    }

    /// Converts the source's next buffer. Returns `false` at the end of the source.
    fn decode_next(&mut self) -> io::Result<bool> {
        let chunk = self.source.fill_buf()?;
        let length = chunk.len();
        self.undecoded.extend_from_slice(chunk);
        self.source.consume(length);
        let units = match self.undecoded.as_chunks().0 {
            [complete @ .., last] if is_high_surrogate((self.unit)(*last)) => complete,
            complete => complete,
        };
        let mut text = Vec::with_capacity(length);
        for character in char::decode_utf16(units.iter().copied().map(self.unit)) {
            match character {
                Ok(character) => text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
                Err(_) => text.push(INVALID),
            }
        }
        let used = units.len() * 2;
        self.undecoded.drain(..used);
        if length == 0 && !self.undecoded.is_empty() {
            self.undecoded.clear();
            text.push(INVALID);
        }
        self.decoded = Cursor::new(text);
        Ok(length > 0)
    }
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() && self.decode_next()? {}
        self.decoded.read(buffer)
    }
}

const fn is_high_surrogate(unit: u16) -> bool {
    matches!(unit, 0xd800..=0xdbff)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn convert(bytes: &[u8], capacity: usize) -> Vec<u8> {
        let mut text = Vec::new();
        Utf16::new(BufReader::with_capacity(capacity, bytes), u16::from_be_bytes)
            .read_to_end(&mut text)
            .unwrap();
        text
    }

    #[test]
    fn characters_may_span_buffers() {
        let text = "a\u{1f600}é\u{1f600}\u{1f600}\n€";
        let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for capacity in 1..=bytes.len() {
            assert_eq!(convert(&bytes, capacity), text.as_bytes());
        }
    }

    #[test]
    fn invalid_input_stays_invalid() {
        assert_eq!(convert(b"\0a\xd8\0\0b", 2), b"a\xffb");
        assert_eq!(convert(b"\0a\xd8\0", 2), b"a\xff");
        assert_eq!(convert(b"\0a\0", 2), b"a\xff");
    }
}
