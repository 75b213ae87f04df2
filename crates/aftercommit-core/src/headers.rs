//! Typed message headers.

pub mod json;
mod text;

use bytes::Bytes;

pub use text::TooDeep;

/// A header value.
///
/// The variants are the union of the brokers' wire types, so a header received as `u16` is republished as `u16`. A
/// broker that lacks a type sends the closest one and documents the mapping; it never drops a header silently.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum HeaderValue {
    /// A header without a value, as distinct from an empty string.
    Null,
    /// A boolean.
    Bool(bool),
    /// A signed 8-bit number.
    I8(i8),
    /// An unsigned 8-bit number.
    U8(u8),
    /// A signed 16-bit number.
    I16(i16),
    /// An unsigned 16-bit number.
    U16(u16),
    /// A signed 32-bit number.
    I32(i32),
    /// An unsigned 32-bit number.
    U32(u32),
    /// A signed 64-bit number.
    I64(i64),
    /// A 32-bit float.
    F32(f32),
    /// A 64-bit float.
    F64(f64),
    /// A decimal: `value / 10^scale`.
    Decimal {
        /// The number of digits after the decimal point.
        scale: u8,
        /// The unscaled value.
        value: u32,
    },
    /// Text as received. Usually UTF-8, but not validated.
    Text(Bytes),
    /// Text that the wire format limits to 255 bytes.
    ShortText(String),
    /// Binary data.
    Bytes(Bytes),
    /// Seconds since the Unix epoch.
    Timestamp(u64),
    /// Several values in order.
    List(Vec<Self>),
    /// Named values in order.
    Table(Headers),
}

impl HeaderValue {
    /// Creates a text value.
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(Bytes::from(text.into()))
    }

    /// Returns text or bytes as a string, if they are valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) | Self::Bytes(bytes) => std::str::from_utf8(bytes).ok(),
            Self::ShortText(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the bytes of a text or binary value.
    #[must_use]
    pub fn as_bytes(&self) -> Option<Bytes> {
        match self {
            Self::Text(bytes) | Self::Bytes(bytes) => Some(bytes.clone()),
            Self::ShortText(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
            _ => None,
        }
    }

    /// Returns an integer of any width. Floats, text and other types are not converted.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Self::I8(n) => Some(n.into()),
            Self::U8(n) => Some(n.into()),
            Self::I16(n) => Some(n.into()),
            Self::U16(n) => Some(n.into()),
            Self::I32(n) => Some(n.into()),
            Self::U32(n) => Some(n.into()),
            Self::I64(n) => Some(n),
            _ => None,
        }
    }
}

impl From<&str> for HeaderValue {
    fn from(text: &str) -> Self {
        Self::text(text)
    }
}

impl From<String> for HeaderValue {
    fn from(text: String) -> Self {
        Self::text(text)
    }
}

impl From<i64> for HeaderValue {
    fn from(number: i64) -> Self {
        Self::I64(number)
    }
}

/// Headers in wire order. A name may repeat if the broker allows it; [`Headers::get`] then returns the last value, as
/// those brokers' own clients do.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Headers(Vec<(String, HeaderValue)>);

impl Headers {
    /// Creates an empty set of headers.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns the last value of `name`. Names are case-sensitive.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&HeaderValue> {
        self.0.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Adds a value, keeping any existing values of that name.
    pub fn append(&mut self, name: impl Into<String>, value: impl Into<HeaderValue>) {
        self.0.push((name.into(), value.into()));
    }

    /// Sets a value, replacing any existing values of that name.
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<HeaderValue>) {
        let name = name.into();
        self.0.retain(|(key, _)| *key != name);
        self.0.push((name, value.into()));
    }

    /// Removes every value under `name` and returns the last one.
    pub fn remove(&mut self, name: &str) -> Option<HeaderValue> {
        let mut last = None;
        self.0.retain_mut(|(key, value)| {
            let found = key == name;
            if found {
                last = Some(std::mem::replace(value, HeaderValue::Null));
            }
            !found
        });
        last
    }

    /// Keeps only the headers for which `keep` returns `true`.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &HeaderValue) -> bool) {
        self.0.retain(|(name, value)| keep(name, value));
    }

    /// Iterates over the names and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &HeaderValue)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(String, HeaderValue)> for Headers {
    fn from_iter<I: IntoIterator<Item = (String, HeaderValue)>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

impl IntoIterator for Headers {
    type Item = (String, HeaderValue);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_of_every_width_convert_to_i64() {
        for value in [
            HeaderValue::I8(2),
            HeaderValue::U8(2),
            HeaderValue::I16(2),
            HeaderValue::U16(2),
            HeaderValue::I32(2),
            HeaderValue::U32(2),
            HeaderValue::I64(2),
        ] {
            assert_eq!(value.as_i64(), Some(2), "{value:?}");
        }
        for value in [HeaderValue::F64(2.0), HeaderValue::text("2"), HeaderValue::Null] {
            assert_eq!(value.as_i64(), None, "{value:?}");
        }
    }

    #[test]
    fn set_replaces_and_append_keeps() {
        let mut headers = Headers::new();
        headers.append("a", "1");
        headers.append("a", "2");
        assert_eq!(headers.len(), 2);
        assert_eq!(headers.get("a").and_then(HeaderValue::as_str), Some("2"));
        headers.set("a", "3");
        assert_eq!(headers.len(), 1);
        assert_eq!(headers.remove("a"), Some(HeaderValue::text("3")));
        assert!(headers.is_empty());
    }
}
