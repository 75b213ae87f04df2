//! The parameters of statements: where each value comes from, and its type.

use std::fmt;

use crate::json::Pointer;

#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    pub(crate) source: Source,
    pub(crate) kind: Kind,
    /// Whether a missing or null value is bound as NULL. Otherwise `n - :qty` would silently set the column to NULL.
    pub(crate) is_optional: bool,
}

/// A parameter's type. It is always declared, because SQLite would compute with the string `"three"` as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Integer,
    Decimal,
    Boolean,
    Json,
    Bytes,
}

impl Kind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Text, Self::Integer, Self::Decimal, Self::Boolean, Self::Json, Self::Bytes];

    /// The key in the file.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Integer => "integer",
            Self::Decimal => "decimal",
            Self::Boolean => "boolean",
            Self::Json => "json",
            Self::Bytes => "bytes",
        }
    }
}

/// A part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Field(Pointer),
    Header(String),
    Body,
    Id,
    Type,
    Key,
}

impl Source {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match (text, text.strip_prefix("header:").map(str::trim)) {
            (_, Some(name)) if !name.is_empty() => Ok(Self::Header(name.to_owned())),
            ("body", _) => Ok(Self::Body),
            ("id", _) => Ok(Self::Id),
            ("type", _) => Ok(Self::Type),
            ("key", _) => Ok(Self::Key),
            _ if text.starts_with('/') => Pointer::parse(text).map(Self::Field),
            _ => Err("expected a JSON pointer such as \"/order/qty\", \"header:NAME\", \"body\", \"id\", \"type\" or \"key\"".to_owned()),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(pointer) => write!(f, "the field {pointer}"),
            Self::Header(name) => write!(f, "the header {name}"),
            Self::Body => f.write_str("the body"),
            Self::Id => f.write_str("the message id"),
            Self::Type => f.write_str("the event type"),
            Self::Key => f.write_str("the key"),
        }
    }
}
