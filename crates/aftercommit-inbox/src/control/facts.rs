//! The database interface of the facts from which the admin crate decides what needs attention.

use std::time::Duration;

use aftercommit_core::facts::{Loss, RelayHeartbeat};
use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::{Activity, Instance, Pause};
use crate::deployment::Deployment;
use crate::failures::{Blockage, State};

/// Records and reads the facts about all consumers and relays of a database; see
/// [`ConsumerControl::facts`](super::ConsumerControl::facts).
///
/// # Errors
/// Every method returns a [`StoreError`] if its statement fails. A change may then have been committed, and can be repeated.
/// The reads fail only if the database is unavailable; they list any other failure as [`Unreadable`].
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic.
#[async_trait]
pub trait FactStore: Send + Sync {
    /// Fails with [`Fault::Schema`](crate::Fault::Schema) if this role could not record the facts of a consumer or of a relay.
    async fn check(&self, side: Side) -> Result<(), StoreError>;

    /// Reads what was reported, in a time that does not depend on the number of messages.
    async fn reports(&self) -> Result<Reports, StoreError>;

    /// Counts the stored messages and the unpublished events. It reads each of them.
    async fn backlogs(&self) -> Result<Backlogs, StoreError>;

    /// Records losses durably. One that differs from a recorded one only in its last offset extends it.
    ///
    /// For the loss [of a whole source](Loss::of_source), it first marks the subscription's route as missing, if a relay of this
    /// database requires it. The relay then republishes the events since its last good check.
    async fn record_losses(
        &self,
        consumer: &ConsumerName,
        source: &str,
        losses: &[Loss],
    ) -> Result<(), StoreError>;

    /// Deletes these losses, except those that have been extended since they were read.
    async fn delete_losses(&self, losses: &[RecordedLoss]) -> Result<(), StoreError>;

    /// Deletes the heartbeats and activity of a retired source, and its mirror's [difference](Loss::difference).
    async fn forget_source(&self, consumer: &ConsumerName, source: &str) -> Result<(), StoreError>;

    /// Deletes the heartbeats of the relays that are not running, and returns their number.
    async fn forget_relays(&self) -> Result<u64, StoreError>;
}

/// The tables of consumers, or those of relays. A role may have access to only one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Side {
    /// The consumers' tables.
    Inbox,
    /// The relays' tables.
    Outbox,
}

/// A table whose facts are unknown.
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

/// The result of [`FactStore::reports`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reports {
    /// The database's time.
    pub now: OffsetDateTime,
    /// As [`ConsumerControl::instances`](super::ConsumerControl::instances).
    pub instances: Read<Vec<Instance>>,
    /// The operators' pauses.
    pub pauses: Read<Vec<Pause>>,
    /// As [`ConsumerControl::activity`](super::ConsumerControl::activity).
    pub activity: Read<Vec<Activity>>,
    /// Each source whose progress was reported and not forgotten.
    pub sources: Read<Vec<KnownSource>>,
    /// The unacknowledged losses, sorted by consumer, source, partition and offset.
    pub losses: Read<Vec<RecordedLoss>>,
    /// The relays, sorted by id. One that has ended stays until another has run after it.
    pub relays: Read<Vec<KnownRelay>>,
    /// The recorded subscriptions. They only refine other findings, so their table is optional.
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

/// The result of [`FactStore::backlogs`]. The default has no messages.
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
    /// The queue or topic. Empty if the store cannot tell.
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
