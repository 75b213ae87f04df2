//! The messages that a source keeps after they are acknowledged, which a new or rebuilt consumer can read.

use std::time::Duration;

/// The result of [`Broker::history`](crate::Broker::history).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum History {
    /// The source is a queue. It receives only what is published after it is declared, and deletes what is acknowledged.
    None,
    /// The broker cannot tell. The text has the reason and the fix.
    Unknown(String),
    /// The source is a log.
    Log(Log),
}

/// What a log keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Log {
    /// Its partitions.
    pub partitions: Vec<Partition>,
    /// Why earlier messages are or may be missing, if the broker shows that.
    pub missing: Option<String>,
    /// The maximum number of messages that it keeps, if the broker can count them.
    pub messages: Option<u64>,
    /// Whether the broker has deleted its first messages, if it can tell.
    pub is_shortened: Option<bool>,
    /// If it is compacted, how long a tombstone stays at least.
    pub tombstone_retention: Option<Duration>,
}

impl Log {
    /// Describes a log that numbers the messages of each partition consecutively from 0.
    #[must_use]
    pub fn of_offsets(partitions: Vec<Partition>) -> Self {
        let shortened = partitions.iter().find(|partition| partition.first > 0);
        let missing = shortened.map(|partition| {
            format!("the broker has deleted the first {} messages of {}", partition.first, partition.name)
        });
        let messages: u128 = partitions.iter().map(|it| it.end.saturating_sub(it.first)).sum();
        let is_shortened = Some(shortened.is_some());
        Self {
            partitions,
            missing,
            messages: messages.try_into().ok(),
            is_shortened,
            tombstone_retention: None,
        }
    }
}

/// One partition of a [`Log`]. Later messages have higher numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    /// Identifies the partition across calls.
    pub name: String,
    /// The number of the oldest message that it keeps.
    pub first: u128,
    /// The number of the next message for the subscription, which is `first` if that has no position yet.
    pub next: u128,
    /// The number after that of the newest message.
    pub end: u128,
}

impl Partition {
    /// Creates a partition that keeps the messages with these numbers. `position` is the subscription's, if it has one.
    #[must_use]
    pub fn new(name: impl Into<String>, kept: std::ops::Range<u128>, position: Option<u128>) -> Self {
        let next = position.unwrap_or_default().max(kept.start);
        Self { name: name.into(), first: kept.start, next, end: kept.end }
    }
}
