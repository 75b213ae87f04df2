//! Writes JSON text up to a size limit.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use num_bigint::{BigInt, Sign};
use serde::Serialize;

use super::{Invalid, Result};

const MIB: usize = 1 << 20;
/// A null field takes one byte in Avro, and its name and 8 bytes in JSON.
const MAX_EXPANSION: usize = 256;
/// Conversion to digits takes quadratic time. PostgreSQL's largest declared precision needs 416 bytes.
const MAX_DECIMAL_BYTES: usize = 1024;

pub(super) struct Output {
    text: Vec<u8>,
    limit: usize,
}

impl Output {
    pub(super) fn for_input(bytes: usize) -> Self {
        Self { text: Vec::new(), limit: bytes.saturating_mul(MAX_EXPANSION).clamp(MIB, 64 * MIB) }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.text
    }

    pub(super) fn raw(&mut self, text: &str) -> Result {
        self.write_all(text.as_bytes()).map_err(|_| self.too_large())
    }

    pub(super) fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result {
        serde_json::to_writer(&mut *self, value).map_err(|_| self.too_large())
    }

    pub(super) fn key(&mut self, name: &str) -> Result {
        self.value(name)?;
        self.raw(":")
    }

    pub(super) fn float(&mut self, value: impl Serialize + Into<f64> + Copy) -> Result {
        match value.into() {
            f64::INFINITY => self.value("Infinity"),
            f64::NEG_INFINITY => self.value("-Infinity"),
            wide if wide.is_nan() => self.value("NaN"),
            _ => self.value(&value),
        }
    }

    pub(super) fn base64(&mut self, bytes: &[u8]) -> Result {
        write!(self, "\"{}\"", Base64Display::new(bytes, &STANDARD)).map_err(|_| self.too_large())
    }

    pub(super) fn uuid(&mut self, bytes: &[u8]) -> Result {
        let uuid =
            uuid::Uuid::from_slice(bytes).map_err(|_| Invalid::new("a uuid does not have 16 bytes"))?;
        self.value(&uuid.to_string())
    }

    /// `unscaled` is a big-endian integer in two's complement.
    pub(super) fn decimal(&mut self, unscaled: &[u8], scale: usize) -> Result {
        if !(1..=MAX_DECIMAL_BYTES).contains(&unscaled.len()) {
            let length = unscaled.len();
            return Err(Invalid::new(format!("a decimal has {length} bytes, not 1 to {MAX_DECIMAL_BYTES}")));
        }
        let unscaled = BigInt::from_signed_bytes_be(unscaled);
        let digits = unscaled.magnitude().to_string();
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
        if unscaled.sign() == Sign::Minus {
            self.raw("-")?;
        }
        self.raw(if whole.is_empty() { "0" } else { whole })?;
        if scale > 0 {
            self.raw(".")?;
            (fraction.len()..scale).try_for_each(|_| self.raw("0"))?;
        }
        self.raw(fraction)
    }

    fn too_large(&self) -> Invalid {
        Invalid::new(format!("its JSON is larger than the limit of {} bytes", self.limit))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.limit - self.text.len() {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
