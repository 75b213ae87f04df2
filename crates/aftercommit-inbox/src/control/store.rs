//! The database interface of pauses, instances, the status, deployments and the audit log.

use std::time::Duration;

use aftercommit_core::driver::facts::{Condition, Loss};
use aftercommit_core::{ConsumerName, FailureStorage, MessageId, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::facts::{Backlogs, RecordedLoss, Reports, UnpublishedEvents};
use crate::audit::{AuditEntry, AuditFilter, Change, Discarded, Progress};
use crate::deployment::{Deployment, Wiring};

/// Replaces an [erased](ConsumerControl::erase_errors) error text.
pub const ERASED: &str = "(erased)";

/// The records through which consumers and operators coordinate; see
/// [`InboxStore::consumer_control`](crate::InboxStore::consumer_control).
///
/// # Errors
/// Every method returns a [`StoreError`] if its statement fails. A change may then have been committed, and can be repeated.
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic.
#[async_trait]
pub trait ConsumerControl: Send + Sync {
    /// Pauses all instances of a consumer, including those that start later. Pausing again replaces the reason.
    async fn pause(&self, consumer: &ConsumerName, reason: &str) -> Result<(), StoreError>;

    /// Ends that pause. Returns `false` if there was none.
    async fn resume(&self, consumer: &ConsumerName) -> Result<bool, StoreError>;

    /// Returns the pause of one consumer or those of all, sorted by consumer.
    async fn pauses(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Pause>, StoreError>;

    /// Returns the instances of one consumer or of all, sorted by consumer, source and id.
    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError>;

    /// Records an instance's heartbeat.
    async fn heartbeat(&self, instance: &Instance) -> Result<(), StoreError>;

    /// Deletes an instance that has stopped.
    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError>;

    /// Adds to the current minute's counts. It also deletes the consumer's minutes before the last [`Activity::MINUTES`], and its
    /// [expired](Instance::EXPIRES_AFTER) instances.
    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError>;

    /// Records that a handler call which began `age` ago has succeeded, unless a later one is recorded. A server crash may lose it.
    async fn record_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
        age: Duration,
    ) -> Result<(), StoreError>;

    /// Returns how long ago the latest [recorded](Self::record_success) call began, on any instance.
    async fn last_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Option<Duration>, StoreError>;

    /// Reads what consumers and relays have reported, in a time that does not depend on the number of messages. It fails only if the
    /// database is unavailable, and lists any other failure as [`Unreadable`](super::facts::Unreadable).
    async fn reports(&self) -> Result<Reports, StoreError>;

    /// Counts the stored messages and the unpublished events. It reads each of them, and fails as [`reports`](Self::reports) does.
    async fn backlogs(&self) -> Result<Backlogs, StoreError>;

    /// Counts the unpublished events of each destination, including failed and scheduled ones. It reads each of them.
    async fn unpublished_events(&self) -> Result<Vec<UnpublishedEvents>, StoreError>;

    /// Counts the published events of each destination that the relays would republish, because they have found this source missing.
    async fn missed_events(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Vec<UnpublishedEvents>, StoreError>;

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

    /// Replaces the error texts that do not show whose message they are about: those in the attempt counters of messages that are not
    /// stored, and those in the heartbeats of unresponsive instances. Returns the number of rows. A dry run only counts them.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails.
    async fn erase_errors(&self, is_dry_run: bool) -> Result<u64, StoreError>;

    /// Returns the record of each subscription, and one of [`Stage::Reported`](crate::deployment::Stage::Reported) for each other source
    /// whose progress is reported.
    async fn deployments(&self) -> Result<Vec<Deployment>, StoreError>;

    /// Durably adds a record, unless there is one with its consumer, broker and source.
    async fn add_deployment(&self, deployment: &Deployment) -> Result<(), StoreError>;

    /// Durably adds or replaces a record.
    async fn replace_deployment(&self, deployment: &Deployment) -> Result<(), StoreError>;

    /// Deletes the record of a retired source, together with the relays' checks of its route. Those stay if the consumer has a source
    /// of the same name on another broker.
    async fn forget_deployment(&self, deployment: &Deployment) -> Result<(), StoreError>;

    /// Describes each trigger that would append or schedule events when these tables are emptied or filled, and each for which this
    /// user cannot rule that out. Each description is one clause.
    async fn appending_triggers(&self, tables: &[String]) -> Result<Vec<String>, StoreError>;

    /// Begins a rebuild of a paused consumer in one transaction, and returns the number of its inbox records.
    ///
    /// It empties the application's `tables`, deletes the consumer's stored failures, attempts and sequences, and turns its inbox
    /// records into ids to rebuild. `progress` receives their number so far. If that exceeds `max_records`, it changes nothing.
    async fn begin_rebuild(
        &self,
        consumer: &ConsumerName,
        tables: &[String],
        max_records: u64,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, StoreError>;

    /// Whether the consumer has any id to rebuild.
    async fn is_rebuilding(&self, consumer: &ConsumerName) -> Result<bool, StoreError>;

    /// Returns those of `ids` that are to be rebuilt.
    async fn ids_to_rebuild(
        &self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<String>, StoreError>;

    /// Deletes some of the ids to rebuild that have an inbox record again, and returns their number.
    async fn delete_rebuilt_ids(&self, consumer: &ConsumerName) -> Result<usize, StoreError>;

    /// Durably adds a running entry to the [audit log](crate::driver::audit), and returns its id.
    async fn begin_change(&self, change: &Change) -> Result<i64, StoreError>;

    /// Records a change's progress, durably unless it is still running. Returns whether a stop was requested.
    async fn update_change(&self, id: i64, progress: &Progress) -> Result<bool, StoreError>;

    /// Asks a running change to stop. The first request counts.
    async fn request_stop(&self, id: i64, operator: &str) -> Result<(), StoreError>;

    /// Returns at most `limit` entries of the audit log, the newest first.
    async fn changes(&self, filter: &AuditFilter, limit: usize) -> Result<Vec<AuditEntry>, StoreError>;

    /// Durably adds messages that the change with this id is about to discard; see [`DiscardLog`](crate::audit::DiscardLog).
    async fn add_discarded(&self, id: i64, messages: &[Discarded]) -> Result<(), StoreError>;

    /// Records that the change did not discard the messages with these [numbers](Discarded::number).
    async fn withdraw_discarded(&self, id: i64, numbers: &[u64]) -> Result<(), StoreError>;

    /// Returns at most `limit` of the messages that a change discarded, in order, after a [number](Discarded::number) or 0. If the
    /// change is running, has failed or was interrupted, the last ones may still exist.
    async fn discarded(&self, id: i64, after: u64, limit: usize) -> Result<Vec<Discarded>, StoreError>;
}

/// What the instances of one subscription did in one minute.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Activity {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// 0 for the current minute of the database's clock. The store sets it.
    pub minutes_ago: u64,
    /// Where the instance that reported last keeps its retries and dead letters.
    pub failures: FailureStorage,
    /// Messages that were applied or rejected.
    pub handled: u64,
    /// Attempts that are followed by another.
    pub retried: u64,
    /// New dead letters.
    pub dead_lettered: u64,
}

impl Activity {
    /// The number of minutes that are kept.
    pub const MINUTES: u64 = 60;
}

/// An operator's pause of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pause {
    /// The consumer.
    pub consumer: String,
    /// The operator's reason, which may be empty.
    pub reason: String,
    /// When it began.
    pub since: Option<OffsetDateTime>,
}

/// One subscription of a running process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// `HOSTNAME:pid:uuid`. The first part is left out if the variable is not set.
    pub id: String,
    /// Its state at its last heartbeat, unless that is overdue.
    pub state: InstanceState,
    /// The [lag](crate::metric::LAG) of the whole source, if it is known.
    pub lag: Option<u64>,
    /// The latest handler failure, or reason for not being ready.
    pub last_error: Option<String>,
    /// When that occurred, on the instance's clock.
    pub last_error_at: Option<OffsetDateTime>,
    /// Its first heartbeat. The store sets it.
    pub started_at: Option<OffsetDateTime>,
    /// Its last heartbeat. The store sets it.
    pub seen_at: Option<OffsetDateTime>,
    /// What it observes. An unresponsive instance has none.
    pub conditions: Vec<Condition>,
    /// What its program handles and binds.
    pub wiring: Wiring,
}

impl Instance {
    /// Without a heartbeat for this long, an instance is [`InstanceState::Unresponsive`].
    pub const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(20);
    /// Without a heartbeat for this long, it is no longer listed.
    pub const EXPIRES_AFTER: Duration = Duration::from_mins(10);

    /// The host and the process id: its [`id`](Self::id) without the random part.
    #[must_use]
    pub fn process(&self) -> &str {
        Self::process_of(&self.id)
    }

    /// The [`process`](Self::process) of the instance with this id.
    #[must_use]
    pub fn process_of(id: &str) -> &str {
        id.rsplit_once(':').map_or(id, |(process, _)| process)
    }
}

/// What an [`Instance`] is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum InstanceState {
    /// It is ready.
    Running,
    /// It is [not ready](crate::Health::not_ready) for a reason other than its circuit breaker.
    #[default]
    NotReady,
    /// Its circuit breaker is open.
    CircuitOpen,
    /// It is finishing its messages in flight before a pause.
    Pausing,
    /// It runs no handler and holds no delivery.
    Paused,
    /// It was killed, or cannot write to the database.
    Unresponsive,
}

impl InstanceState {
    /// Every state.
    pub const ALL: &[Self] =
        &[Self::Running, Self::NotReady, Self::CircuitOpen, Self::Pausing, Self::Paused, Self::Unresponsive];

    /// The state's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::NotReady => "not_ready",
            Self::CircuitOpen => "circuit_open",
            Self::Pausing => "pausing",
            Self::Paused => "paused",
            Self::Unresponsive => "unresponsive",
        }
    }
}
