//! Converts between messages and Kafka records. See `docs/reference/kafka.md` for the mapping.

mod envelope;
mod incoming;
mod outgoing;

pub(crate) use incoming::Packed;
pub(crate) use outgoing::{Prepared, prepare};

/// Keys of `Message::native`.
mod native {
    /// The record's timestamp, in milliseconds since the Unix epoch. A copy carries it in
    /// [`FIRST_TIMESTAMP`](super::FIRST_TIMESTAMP).
    pub(super) const TIMESTAMP: &str = "timestamp";
    pub(super) const CONTENT_TYPE: &str = "content_type";
}

/// The content type header of the CloudEvents Kafka binding.
const CONTENT_TYPE: &str = "content-type";

/// The header in which a retry, dead letter or replay carries the original record's timestamp.
const FIRST_TIMESTAMP: &str = "aftercommit-original-timestamp";

/// Replaces a header name that is not UTF-8.
const UNREADABLE: &str = "\u{fffd}";

#[cfg(test)]
mod tests;
