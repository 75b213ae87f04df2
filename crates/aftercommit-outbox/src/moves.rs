//! The types of [`OutboxStore::move_to_queues`](crate::OutboxStore::move_to_queues).

use aftercommit_core::driver::QueueTables;

/// Where a relay's events are moved to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MoveTarget {
    /// The broker's tables.
    pub tables: QueueTables,
    /// What precedes the name of each exchange.
    pub topic_prefix: String,
}

impl MoveTarget {
    /// Creates a target.
    #[must_use]
    pub const fn new(tables: QueueTables, topic_prefix: String) -> Self {
        Self { tables, topic_prefix }
    }
}

/// The result of a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moved {
    /// The number of events that are now in their queues, and published.
    pub events: usize,
    /// The number of events that stay due because the broker would refuse them. A claim and a publish give them their results.
    pub refused: usize,
    /// Whether a limit was reached, so that more events may be due.
    pub is_full: bool,
}
