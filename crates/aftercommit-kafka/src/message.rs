//! Messages ↔ Kafka records. The README says which field travels where.

mod envelope;
mod incoming;
mod outgoing;

pub(crate) use incoming::incoming;
pub(crate) use outgoing::{Prepared, prepare};

/// Native properties that are kept under these names.
mod native {
    /// The record's timestamp, in milliseconds since the Unix epoch. A copy carries it in
    /// [`FIRST_TIMESTAMP`](super::FIRST_TIMESTAMP).
    pub(super) const TIMESTAMP: &str = "timestamp";
    pub(super) const CONTENT_TYPE: &str = "content_type";
}

/// Where the content type travels, as CloudEvents' binding for Kafka has it.
const CONTENT_TYPE: &str = "content-type";

/// The header in which a retry, dead letter or replay has the timestamp of its original.
const FIRST_TIMESTAMP: &str = "aftercommit-original-timestamp";

/// The name under which a header is shown whose own name is not UTF-8.
const UNREADABLE: &str = "\u{fffd}";

#[cfg(test)]
mod tests;
