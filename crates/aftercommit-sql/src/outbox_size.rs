//! The SQL that measures an event, and that leaves an oversized one's contents in the database.

use aftercommit_outbox::driver::{Claimed, MAX_METADATA};

/// The columns besides the payload that a producer sets, and whose length the schema does not limit.
const METADATA: [&str; 9] = [
    "destination",
    "routing_key",
    "event_type",
    "schema_version",
    "trace_id",
    "correlation_id",
    "partition_key",
    "headers",
    "native",
];

/// How a database measures and returns an event's columns.
pub(crate) struct Sizes {
    /// An expression for the payload's length in bytes, which does not read it.
    pub(crate) payload: &'static str,
    /// A zero of 64 bits, so that the sum of the lengths cannot overflow.
    pub(crate) zero: &'static str,
    /// Follows a JSON column to make it text.
    pub(crate) json_to_text: &'static str,
}

impl Sizes {
    /// An expression for [`Claimed::size`].
    pub(crate) fn total(&self) -> String {
        format!("coalesce({}, 0) + {}", self.payload, self.metadata())
    }

    /// The result columns: those of [`METADATA`], `payload` unless it exceeds the expression `max_payload`, `payload_size` and
    /// `metadata_size`.
    pub(crate) fn columns(&self, max_payload: &str) -> String {
        let column = |name: &str| {
            let value = self.value(name);
            // The error of an oversized event quotes the start of its destination.
            let is_quoted = ["destination", "routing_key"].contains(&name);
            let start = if is_quoted { format!("substr({name}, 1, 300)") } else { "NULL".to_owned() };
            format!(
                "CASE WHEN octet_length({value}) <= {MAX_METADATA} THEN {value} ELSE {start} END AS {name}"
            )
        };
        let payload = self.payload;
        format!(
            "{}, CASE WHEN {payload} <= {max_payload} THEN payload END AS payload, {payload} AS payload_size, {} AS metadata_size",
            METADATA.map(column).join(", "),
            self.metadata()
        )
    }

    fn metadata(&self) -> String {
        let lengths = METADATA.map(|name| format!("coalesce(octet_length({}), 0)", self.value(name)));
        format!("{} + {}", self.zero, lengths.join(" + "))
    }

    fn value(&self, name: &str) -> String {
        let is_json = ["headers", "native"].contains(&name);
        format!("{name}{}", if is_json { self.json_to_text } else { "" })
    }
}

/// The columns `payload_size` and `metadata_size` of an event.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) payload: usize,
    metadata: usize,
}

impl Size {
    pub(crate) fn new(payload: Option<i64>, metadata: Option<i64>) -> Self {
        let bytes = |column: Option<i64>| usize::try_from(column.unwrap_or(0)).unwrap_or(usize::MAX);
        Self { payload: bytes(payload), metadata: bytes(metadata) }
    }

    pub(crate) const fn record_in(self, event: &mut Claimed, max_payload: usize) {
        event.size = self.payload.saturating_add(self.metadata);
        event.is_oversized = self.payload > max_payload || self.metadata > MAX_METADATA;
    }
}
