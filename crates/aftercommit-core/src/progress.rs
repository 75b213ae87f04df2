//! How far a subscription has consumed its source. Inbox retention relies on it, so it must never be overstated.

use std::time::Duration;

/// The result of [`Broker::progress`](crate::Broker::progress).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// The broker cannot tell. The text has the reason and the fix.
    Unknown(String),
    /// The messages before these positions are acknowledged.
    Acknowledged(Vec<Position>),
    /// The messages before these positions were delivered, and may still be unsettled.
    Delivered {
        /// They include the partitions in which redeliveries wait.
        positions: Vec<Position>,
        /// How long a lost delivery may take to appear in them again.
        redelivery_delay: Duration,
    },
    /// At most this many messages are undelivered. A lost delivery returns to the front of the queue.
    Depth(u64),
}

/// A subscription's position in one partition of its source or of a retry tier. Later messages have higher numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// Identifies the partition across calls.
    pub partition: String,
    /// The number of the first message that the subscription has not passed.
    pub next: u128,
    /// The number after that of the newest message.
    pub end: u128,
}

impl Position {
    /// Creates a position.
    #[must_use]
    pub fn new(partition: impl Into<String>, next: impl Into<u128>, end: impl Into<u128>) -> Self {
        Self { partition: partition.into(), next: next.into(), end: end.into() }
    }

    /// The distance to the end, which counts messages where their numbers are consecutive.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.end.saturating_sub(self.next).try_into().unwrap_or(u64::MAX)
    }
}
