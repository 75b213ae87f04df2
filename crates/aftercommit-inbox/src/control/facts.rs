//! The facts from which the admin crate decides what needs attention.

use std::time::Duration;

use aftercommit_core::Destination;
use aftercommit_core::driver::facts::{Loss, RecurringRecord, RelayHeartbeat};
use time::OffsetDateTime;

use super::{Activity, Instance, Pause};
use crate::deployment::Deployment;
use crate::failures::{Blockage, State};

/// The tables of consumers, or those of relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Side {
    /// The consumers' tables.
    Inbox,
    /// The relays' tables.
    Outbox,
}

/// A table whose facts are unknown, for example because it is locked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unreadable {
    /// Whose table it is.
    pub side: Side,
    /// The cause, which names the table.
    pub reason: String,
}

impl Unreadable {
    /// Creates an entry.
    #[must_use]
    pub const fn new(side: Side, reason: String) -> Self {
        Self { side, reason }
    }
}

/// The facts of one table.
pub type Read<T> = Result<T, Unreadable>;

/// The result of [`ConsumerControl::reports`](super::ConsumerControl::reports).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reports {
    /// The database's time.
    pub now: OffsetDateTime,
    /// As [`ConsumerControl::instances`](super::ConsumerControl::instances).
    pub instances: Read<Vec<Instance>>,
    /// The operators' pauses.
    pub pauses: Read<Vec<Pause>>,
    /// The recorded minutes, sorted by consumer, source and time. A consumer that has stopped keeps its last ones.
    pub activity: Read<Vec<Activity>>,
    /// Each source whose progress was reported and not forgotten.
    pub sources: Read<Vec<KnownSource>>,
    /// The unacknowledged losses, sorted by consumer, source, partition and offset.
    pub losses: Read<Vec<RecordedLoss>>,
    /// The relays, sorted by id. One that has ended stays until another has run after it.
    pub relays: Read<Vec<KnownRelay>>,
    /// The recurring events, sorted by name.
    pub recurring: Read<Vec<RecurringRecord>>,
    /// The recorded subscriptions.
    pub deployments: Read<Vec<Deployment>>,
}

impl Reports {
    /// Creates the reports of an unused database.
    #[must_use]
    pub const fn new(now: OffsetDateTime) -> Self {
        Self {
            now,
            instances: Ok(Vec::new()),
            pauses: Ok(Vec::new()),
            activity: Ok(Vec::new()),
            sources: Ok(Vec::new()),
            losses: Ok(Vec::new()),
            relays: Ok(Vec::new()),
            recurring: Ok(Vec::new()),
            deployments: Ok(Vec::new()),
        }
    }
}

/// A source that a consumer has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownSource {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// Every message that the broker stored before this time was delivered.
    pub delivered_through: Option<OffsetDateTime>,
    /// When its last progress report expires.
    pub expires_at: Option<OffsetDateTime>,
}

/// A [`Loss`] that no operator has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedLoss {
    /// The consumer.
    pub consumer: String,
    /// The subscription's queue or topic.
    pub source: String,
    /// What was deleted.
    pub loss: Loss,
    /// When it was recorded.
    pub detected_at: Option<OffsetDateTime>,
}

impl RecordedLoss {
    /// Creates an entry.
    #[must_use]
    pub const fn new(
        consumer: String,
        source: String,
        loss: Loss,
        detected_at: Option<OffsetDateTime>,
    ) -> Self {
        Self { consumer, source, loss, detected_at }
    }
}

/// A relay that has recorded a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownRelay {
    /// Its last heartbeat.
    pub heartbeat: RelayHeartbeat,
    /// Whether it has not stopped, and that heartbeat is not [overdue](Instance::UNRESPONSIVE_AFTER).
    pub is_running: bool,
    /// The time of its first heartbeat.
    pub started_at: Option<OffsetDateTime>,
    /// The time of its last heartbeat.
    pub seen_at: Option<OffsetDateTime>,
}

/// The result of [`ConsumerControl::backlogs`](super::ConsumerControl::backlogs). The default has no messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlogs {
    /// The stored messages, sorted by consumer and source.
    pub stored: Read<Vec<StoredBacklog>>,
    /// Those of them that wait behind failed ones, sorted in the same way.
    pub blocked: Read<Vec<Blockage>>,
    /// The events in the outbox.
    pub events: Read<EventBacklog>,
    /// The scheduled events that are due.
    pub scheduled: Read<EventBacklog>,
}

impl Default for Backlogs {
    fn default() -> Self {
        let none = EventBacklog::default();
        Self { stored: Ok(Vec::new()), blocked: Ok(Vec::new()), events: Ok(none), scheduled: Ok(none) }
    }
}

impl Backlogs {
    /// The events in the outbox, together with the scheduled ones that are known to be due.
    #[must_use]
    pub fn all_events(&self) -> Option<EventBacklog> {
        let events = self.events.clone().ok()?;
        let due = self.scheduled.clone().unwrap_or_default();
        let longest_wait = events.longest_wait.max(due.longest_wait);
        Some(EventBacklog { pending: events.pending + due.pending, longest_wait, ..events })
    }
}

/// The stored messages of one subscription in one state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredBacklog {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// Their state.
    pub state: State,
    /// Their number.
    pub messages: u64,
    /// When the oldest was stored.
    pub oldest: Option<OffsetDateTime>,
    /// For how long a message of the subscription, in any state, has been due without an instance taking it.
    pub overdue: Duration,
}

impl StoredBacklog {
    /// Creates an entry without times.
    #[must_use]
    pub const fn new(consumer: String, source: String, state: State, messages: u64) -> Self {
        Self { consumer, source, state, messages, oldest: None, overdue: Duration::ZERO }
    }
}

/// Unpublished events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventBacklog {
    /// The number that is still to be published.
    pub pending: u64,
    /// The longest wait of one of those.
    pub longest_wait: Duration,
    /// The number of failed events.
    pub failed: u64,
    /// When the oldest of those occurred.
    pub oldest_failed: Option<OffsetDateTime>,
}

/// The events for one destination that are still to be published.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnpublishedEvents {
    /// The destination, without a relay's topic prefix.
    pub destination: Destination,
    /// Their number.
    pub events: u64,
}

impl UnpublishedEvents {
    /// Creates an entry.
    #[must_use]
    pub const fn new(destination: Destination, events: u64) -> Self {
        Self { destination, events }
    }
}
