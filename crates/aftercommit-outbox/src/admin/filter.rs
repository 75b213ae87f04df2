use std::time::Duration;

use super::entry::Status;

/// Selects events. The default selects all unpublished events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// The event with this id, in any status.
    pub id: Option<String>,
    /// Events with this status. [`Status::Published`] may match very many.
    pub status: Option<Status>,
    /// Events for this exchange or topic.
    pub destination: Option<String>,
    /// Events of this type.
    pub event_type: Option<String>,
    /// Events of this aggregate.
    pub aggregate_id: Option<String>,
    /// Events that occurred longer ago than this.
    pub older_than: Option<Duration>,
    /// Events that occurred within this time.
    pub newer_than: Option<Duration>,
}

/// The events that one call changes. Keep batches small so that locks are short, and start each after the last
/// [`position`](super::Entry::position) of the one before, so that an event that fails again is not revisited.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The events to select.
    pub filter: Filter,
    /// Selects only events after this position; 0 for the first batch.
    pub after: i64,
    /// The maximum number of events.
    pub most: usize,
    /// Returns the selected events without changing them.
    pub dry_run: bool,
}

impl Batch {
    /// Creates a first batch of up to `most` events.
    #[must_use]
    pub const fn new(filter: Filter, most: usize) -> Self {
        Self { filter, after: 0, most, dry_run: false }
    }
}
