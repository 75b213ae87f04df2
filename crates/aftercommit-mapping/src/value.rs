//! The value that a parameter binds.

use std::fmt;

/// How much of a value an error quotes.
pub const MAX_QUOTED: usize = 60;

/// A value to bind. NULL has a type too, because a prepared statement keeps the types of its first call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' names describe them")]
pub enum Value {
    /// Also a decimal or JSON, as the producer wrote it.
    Text(Option<String>),
    Integer(Option<i64>),
    Boolean(Option<bool>),
    Bytes(Option<Vec<u8>>),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(Some(text)) => write!(f, "'{}'", text.replace('\'', "''")),
            Self::Integer(Some(integer)) => integer.fmt(f),
            Self::Boolean(Some(boolean)) => boolean.fmt(f),
            Self::Bytes(Some(bytes)) => write!(f, "'{}'", bytes.escape_ascii()),
            _ => f.write_str("NULL"),
        }
    }
}
