//! The deduplication key, (consumer name, message id), and where the id comes from.

pub mod batch_member;
mod extractor;
pub(crate) mod message_id;
mod policy;
pub mod position;

use std::fmt::Write as _;

pub use extractor::Extractor;
pub use message_id::{IdError, MAX_MESSAGE_ID, MessageId};
pub use policy::{Field, IdPolicy, IdSource, MissingId, Resolved};

use crate::config_error::ConfigError;

/// The maximum length of a consumer name, in bytes.
pub(crate) const MAX_CONSUMER_NAME: usize = 128;

/// The name under which a consumer's messages are deduplicated.
///
/// Two consumers each handle an event once; instances of one consumer share a name. Names are compared byte by byte, so
/// `Billing` and `billing` are different consumers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConsumerName(String);

impl ConsumerName {
    /// Validates a name: 1 to 128 bytes, no control characters.
    ///
    /// # Errors
    /// [`ConfigError`] naming the rule that is broken.
    pub fn new(name: impl Into<String>) -> Result<Self, ConfigError> {
        const WHAT: &str = "the consumer name";
        let name = name.into();
        if name.trim().is_empty() {
            return Err(ConfigError::Empty { what: WHAT });
        }
        if name.len() > MAX_CONSUMER_NAME {
            return Err(ConfigError::TooLarge { what: WHAT, found: name.len(), max: MAX_CONSUMER_NAME });
        }
        if name.chars().any(char::is_control) {
            return Err(ConfigError::Invalid { what: WHAT, reason: "it has a control character".into() });
        }
        Ok(Self(name))
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Escapes the name for brokers that allow only a-z, A-Z, 0-9, `.`, `_` and `-`.
    ///
    /// Any other byte becomes `_` and two hexadecimal digits, as does a `_` that would look like an escape. Distinct
    /// names stay distinct.
    #[must_use]
    pub fn in_letters(&self) -> String {
        let bytes = self.0.as_bytes();
        let is_hex = |at: usize| bytes.get(at).is_some_and(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        let mut out = String::with_capacity(bytes.len());
        for (at, byte) in bytes.iter().copied().enumerate() {
            let reads_as_escape = byte == b'_' && is_hex(at + 1) && is_hex(at + 2);
            if is_allowed(byte) && !reads_as_escape {
                out.push(char::from(byte));
            } else {
                // Writing to a String does not fail.
                let _ = write!(out, "_{byte:02x}");
            }
        }
        out
    }
}

impl std::fmt::Display for ConsumerName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_keep_every_byte() {
        assert_ne!(MessageId::new("a").unwrap(), MessageId::new("A").unwrap());
        assert_ne!(MessageId::new("a").unwrap(), MessageId::new(" a").unwrap());
        assert_ne!(MessageId::new("café").unwrap(), MessageId::new("cafe").unwrap());
    }

    #[test]
    fn escaped_names_are_readable() {
        for (name, written) in [
            ("a b", "a_20b"),
            ("a_20b", "a_5f20b"),
            ("a_b", "a_b"),
            ("é", "_c3_a9"),
            ("a_", "a_"),
            ("a__", "a__"),
        ] {
            assert_eq!(ConsumerName::new(name).unwrap().in_letters(), written);
        }
    }

    proptest! {
        #[test]
        fn escaping_keeps_distinct_names_distinct(one in "[a-c0-2_ é.-]{1,6}", other in "[a-c0-2_ é.-]{1,6}") {
            prop_assume!(one != other && !one.trim().is_empty() && !other.trim().is_empty());
            let escaped = |name: String| ConsumerName::new(name).unwrap().in_letters();
            prop_assert_ne!(escaped(one), escaped(other));
        }
    }

    #[test]
    fn binary_ids_are_stored_in_hexadecimal() {
        let stored = |id: &[u8]| MessageId::from_bytes(id).map(|id| id.to_string());
        assert_eq!(stored(&7_u64.to_be_bytes()).as_deref(), Ok("hex:0000000000000007"));
        assert_eq!(stored(b"\xff\xfe").as_deref(), Ok("hex:fffe"));
        assert_eq!(stored("\u{1}é".as_bytes()).as_deref(), Ok("\u{1}é"), "text keeps its form");
        assert!(stored(&[0xff; 125]).is_ok());
        assert_eq!(stored(&[0xff; 126]), Err(IdError::TooLong { found: 126, max: 125 }));
    }

    #[test]
    fn limits_are_in_bytes() {
        assert!(MessageId::new("a".repeat(255)).is_ok());
        assert_eq!(
            MessageId::new("é".repeat(128)),
            Err(IdError::TooLong { found: 256, max: MAX_MESSAGE_ID })
        );
        assert_eq!(MessageId::new("   "), Err(IdError::Missing));
        assert_eq!(MessageId::new("a\0b"), Err(IdError::Nul));
        assert!(ConsumerName::new("x".repeat(129)).is_err());
    }
}
