//! The parameters of statements: where each value comes from, and its type.

use super::source::Source;

/// One entry of `params`.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// Without the colon.
    pub name: String,
    /// Where its value is.
    pub source: Source,
    /// What it is bound as.
    pub kind: Kind,
    /// `None` if the value is bound as it is written.
    pub encoding: Option<Encoding>,
    /// Whether a missing or null value is bound as NULL. Otherwise `n - :qty` would silently set the column to NULL.
    pub is_optional: bool,
    /// Whether a time is bound in UTC, not in a MySQL session's time zone; `None` if the file does not decide.
    pub is_utc: Option<bool>,
    /// Whether the type is unconfirmed, so that a value which suggests another is refused.
    pub is_guessed: bool,
}

/// What a parameter is bound as. It is always declared, because SQLite would compute with the string `"three"` as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' names describe them")]
pub enum Kind {
    Text,
    Integer,
    Decimal,
    Boolean,
    Json,
    Bytes,
}

/// How the message represents a value that is not written as the database reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Units since 1970, of which a second has 10 to this power.
    Epoch(u8),
    /// Days since 1970.
    EpochDays,
    /// A timestamp with an offset, which MySQL does not read in every form.
    Rfc3339,
    /// Such units since midnight.
    TimeOfDay(u8),
    /// Kafka Connect's decimal: the unscaled number as big-endian bytes in base64.
    ConnectDecimal {
        /// `None` if the message states it.
        scale: Option<i32>,
    },
    /// Bytes in base64.
    Base64,
}

impl Encoding {
    /// Whether it represents an instant, to which a time zone applies.
    #[must_use]
    pub const fn is_time(self) -> bool {
        matches!(self, Self::Epoch(_) | Self::Rfc3339)
    }
}

/// The types by their key in the file.
pub const TYPES: [(&str, Kind, Option<Encoding>); 16] = [
    ("text", Kind::Text, None),
    ("integer", Kind::Integer, None),
    ("decimal", Kind::Decimal, None),
    ("boolean", Kind::Boolean, None),
    ("json", Kind::Json, None),
    ("bytes", Kind::Bytes, None),
    ("base64", Kind::Bytes, Some(Encoding::Base64)),
    ("epoch_seconds", Kind::Text, Some(Encoding::Epoch(0))),
    ("epoch_millis", Kind::Text, Some(Encoding::Epoch(3))),
    ("epoch_micros", Kind::Text, Some(Encoding::Epoch(6))),
    ("epoch_nanos", Kind::Text, Some(Encoding::Epoch(9))),
    ("epoch_days", Kind::Text, Some(Encoding::EpochDays)),
    ("rfc3339", Kind::Text, Some(Encoding::Rfc3339)),
    ("time_millis", Kind::Text, Some(Encoding::TimeOfDay(3))),
    ("time_micros", Kind::Text, Some(Encoding::TimeOfDay(6))),
    ("connect_decimal", Kind::Decimal, Some(Encoding::ConnectDecimal { scale: None })),
];

/// The limit of PostgreSQL's `numeric`.
pub const MAX_SCALE: i32 = 1000;
