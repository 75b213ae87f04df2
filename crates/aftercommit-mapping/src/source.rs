//! The notation for a part of a message, which `id`, `type`, `key` and parameters share.

use std::fmt;

use crate::json::Pointer;

/// The notation, for errors.
pub const NOTATION: &str = "a JSON pointer such as \"/order/id\", \"header:NAME\", \"key\", \"key:/POINTER\", \
    \"routing_key\", \"topic\", \"schema_version\"";

/// A part of a message, or a field in one. Databases store its `Debug` text, which must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The part that has the value.
    pub part: Part,
    /// The field, if the part is JSON.
    pub pointer: Option<Pointer>,
}

/// A part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' names describe them")]
pub enum Part {
    Body,
    Header(String),
    Key,
    RoutingKey,
    Topic,
    Id,
    Type,
    SchemaVersion,
}

impl Source {
    /// Parses the notation.
    ///
    /// # Errors
    ///
    /// If the text names no part, or has an invalid pointer.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, pointer) = match text.find(":/") {
            _ if text.starts_with('/') => ("body", Some(text)),
            Some(colon) => (&text[..colon], Some(&text[colon + 1..])),
            None => (text, None),
        };
        let part = match (name, name.strip_prefix("header:").map(str::trim), pointer) {
            (_, Some(name), _) if !name.is_empty() => Part::Header(name.to_owned()),
            ("body", ..) => Part::Body,
            ("key", ..) => Part::Key,
            ("routing_key", _, None) => Part::RoutingKey,
            ("topic", _, None) => Part::Topic,
            ("id", _, None) => Part::Id,
            ("type", _, None) => Part::Type,
            ("schema_version", _, None) => Part::SchemaVersion,
            _ => return Err(format!("expected {NOTATION}, \"body\", \"id\" or \"type\"")),
        };
        Ok(Self { part, pointer: pointer.map(Pointer::parse).transpose()? })
    }

    /// Whether it is all of `part`.
    #[must_use]
    pub fn is_whole(&self, part: &Part) -> bool {
        self.part == *part && self.pointer.is_none()
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header(name) => return write!(f, "the header {name}"),
            Self::Body => "the body",
            Self::Key => "the key",
            Self::RoutingKey => "the routing key",
            Self::Topic => "the topic",
            Self::Id => "the message id",
            Self::Type => "the event type",
            Self::SchemaVersion => "the schema version",
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.part, &self.pointer) {
            (Part::Body, Some(pointer)) => write!(f, "the field {pointer}"),
            (part, Some(pointer)) => write!(f, "the field {pointer} of {part}"),
            (part, None) => part.fmt(f),
        }
    }
}
