//! A field's value, independent of the event's encoding and of the database.

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Datum {
    Null,
    Boolean(bool),
    /// An exact integer or decimal, without an exponent.
    Number(String),
    Float(f32),
    /// Also a decimal's NaN or infinity.
    Double(f64),
    /// Also JSON, and any type that the connector sends in its database's own notation.
    Text(String),
    Bytes(Vec<u8>),
    /// Zeros and ones, the most significant first.
    Bits(String),
    /// Days since 1970.
    Date(i64),
    /// Nanoseconds since midnight. MySQL's may be negative, or exceed a day.
    Time(i128),
    /// A time without a zone, in nanoseconds since 1970.
    Timestamp(i128),
    /// Nanoseconds since 1970 in UTC.
    Instant(i128),
    /// An infinite date or timestamp.
    Infinity {
        is_negative: bool,
    },
    /// Microseconds.
    Duration(i64),
    Array(Vec<Self>),
}
