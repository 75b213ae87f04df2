//! Reads Avro's primitive encodings without allocating.

use super::{Invalid, Result};
use crate::schema::Length;

/// The bytes that remain.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    pub(super) fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(Invalid::new("a boolean is neither 0 nor 1")),
        }
    }

    /// A variable-length integer in zigzag encoding.
    pub(super) fn long(&mut self) -> Result<i64> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Invalid::new("an integer has more than 64 bits"))
    }

    pub(super) fn int(&mut self) -> Result<i32> {
        i32::try_from(self.long()?).map_err(|_| Invalid::new("an int has more than 32 bits"))
    }

    pub(super) fn bytes(&mut self, length: Length) -> Result<&'a [u8]> {
        let length = match length {
            Length::Fixed(length) => length,
            Length::Prefixed => {
                usize::try_from(self.long()?).map_err(|_| Invalid::new("a length is out of range"))?
            }
        };
        let (bytes, rest) = self.0.split_at_checked(length).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(super) fn string(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes(Length::Prefixed)?).map_err(|_| Invalid::new("a string is not UTF-8"))
    }

    /// The symbol of an enum or the branch of a union.
    pub(super) fn choice<'c, T>(&mut self, choices: &'c [T], kind: &str) -> Result<&'c T> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| Invalid::new(format!("the {kind} has no index {index}")))
    }

    /// The number of items in the next block of an array or map; 0 after the last block.
    pub(super) fn block_count(&mut self) -> Result<u64> {
        let count = self.long()?;
        if count < 0 {
            // The block's size in bytes, which only serves to skip it.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    pub(super) fn finish(&self) -> Result {
        match self.0.len() {
            0 => Ok(()),
            left => Err(Invalid::new(format!("it has trailing bytes ({left})"))),
        }
    }
}

fn truncated() -> Invalid {
    Invalid::new("it is truncated")
}
