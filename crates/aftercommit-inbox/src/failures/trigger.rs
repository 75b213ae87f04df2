//! The stored messages that run again by themselves.

use std::time::Duration;

use super::record::{KeyId, State};

/// What a stored message waits for, apart from its delay or a replay. Any later failure or replay removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trigger {
    /// Another message's success, or a new message of its key. No success has confirmed its last attempt, so an outage may have spent it.
    Traffic,
    /// A deployment with this route.
    Route(MissingRoute),
}

/// What a dead letter's handler had no route for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingRoute {
    /// The event type.
    pub event_type: Option<String>,
    /// The schema version.
    pub version: Option<String>,
}

impl MissingRoute {
    /// Creates a missing route.
    #[must_use]
    pub const fn new(event_type: Option<String>, version: Option<String>) -> Self {
        Self { event_type, version }
    }
}

/// A row that has a [`Trigger`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingReplay {
    /// The row's id.
    pub id: i64,
    /// Its key.
    pub key_id: KeyId,
    /// [`State::Retrying`] or [`State::Dead`].
    pub state: State,
    /// The time since its last failure.
    pub failed_ago: Duration,
    /// The size of its message.
    pub size: usize,
    /// The time since it was stored.
    pub stored_ago: Duration,
    /// Set by the consumer: whether it repeats its last attempt, rather than taking the next.
    pub repeats_attempt: bool,
    /// Whether another message has succeeded since its last failure.
    pub(crate) follows_success: bool,
    /// Whether a message of its key waits.
    pub has_waiting: bool,
    /// Whether it has an ordering key that was derived by another [rule](super::Scope::key_rule) than the scope's.
    pub has_other_rule: bool,
    /// What it was when it was read.
    pub stamp: Stamp,
}

/// The part of a row that changes when it fails again, or when another message of its key arrives or ends. Only its store reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stamp {
    /// The time of its last failure, in the store's unit.
    pub failed_at: Option<i64>,
    /// Its trigger.
    pub trigger: Option<Trigger>,
    /// Whether it is a dead letter that blocks its key wherever a retry does.
    pub blocks_key: bool,
    /// Whether it is a dead letter.
    pub is_dead: bool,
    /// The dead letter of its key that has no successor yet.
    pub awaits_successor: Option<i64>,
    /// The first unfinished row of its key.
    pub first_unfinished: Option<i64>,
}

impl PendingReplay {
    /// Creates an entry without the optional fields.
    #[must_use]
    pub fn new(id: i64, key_id: KeyId, state: State) -> Self {
        Self {
            id,
            key_id,
            state,
            failed_ago: Duration::ZERO,
            size: 0,
            stored_ago: Duration::ZERO,
            repeats_attempt: false,
            follows_success: false,
            has_waiting: false,
            has_other_rule: false,
            stamp: Stamp::default(),
        }
    }
}

/// A stored message that is not a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unfinished {
    /// The row's id.
    pub id: i64,
    /// Its state.
    pub state: State,
    /// The time since its last failure, if it has failed.
    pub failed_ago: Option<Duration>,
}

impl Unfinished {
    /// Creates an entry.
    #[must_use]
    pub const fn new(id: i64, state: State, failed_ago: Option<Duration>) -> Self {
        Self { id, state, failed_ago }
    }
}
