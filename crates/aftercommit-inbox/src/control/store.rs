//! The database interface of pauses and of the list of instances.

use std::time::Duration;

use aftercommit_core::facts::Condition;
use aftercommit_core::{ConsumerName, FailureStorage, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::facts::FactStore;
use crate::deployment::DeploymentStore;

/// Pauses and instances in the database; see [`InboxStore::consumer_control`](crate::InboxStore::consumer_control).
///
/// # Errors
/// Every method returns a [`StoreError`] if its statement fails. A change may then have been committed, and can be repeated.
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic.
#[async_trait]
pub trait ConsumerControl: Send + Sync {
    /// Fails with [`Fault::Schema`](crate::Fault::Schema) if an instance lacks a table or a privilege.
    async fn check(&self) -> Result<(), StoreError>;

    /// Returns the further facts that the database's status needs. Default: `None`, with which that status is partly unknown.
    fn facts(&self) -> Option<&dyn FactStore> {
        None
    }

    /// Returns the record of deployments. Default: `None`, with which a start compares nothing.
    fn deployments(&self) -> Option<&dyn DeploymentStore> {
        None
    }

    /// Pauses all instances of a consumer, including those that start later. Pausing again replaces the reason.
    async fn pause(&self, consumer: &ConsumerName, reason: &str) -> Result<(), StoreError>;

    /// Ends that pause. Returns `false` if there was none.
    async fn resume(&self, consumer: &ConsumerName) -> Result<bool, StoreError>;

    /// Returns the pause of one consumer or those of all, sorted by consumer.
    async fn pauses(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Pause>, StoreError>;

    /// Returns the instances of one consumer or of all, sorted by consumer, source and id.
    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError>;

    /// Records an instance's heartbeat, and deletes the consumer's [expired](Instance::EXPIRES_AFTER) instances.
    async fn heartbeat(&self, instance: &Instance) -> Result<(), StoreError>;

    /// Deletes an instance that has stopped.
    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError>;

    /// Adds to the current minute's counts, and deletes the consumer's minutes before the last [`Activity::MINUTES`].
    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError>;

    /// Returns the recorded minutes, sorted by consumer, source and time. A consumer that has stopped keeps its last ones. There are none
    /// without their table, and a role that cannot read it gets an error.
    async fn activity(&self) -> Result<Vec<Activity>, StoreError>;

    /// Records that a handler call which began `age` ago has succeeded, unless a later one is recorded. A server crash may lose it.
    /// A missing table or privilege is a [`Fault::Schema`](crate::Fault::Schema). Default: records nothing.
    async fn record_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
        age: Duration,
    ) -> Result<(), StoreError> {
        let _ = (consumer, source, age);
        Ok(())
    }

    /// Returns how long ago the latest [recorded](Self::record_success) call began, on any instance. Default: `None`.
    async fn last_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Option<Duration>, StoreError> {
        let _ = (consumer, source);
        Ok(None)
    }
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
}

impl Instance {
    /// Without a heartbeat for this long, an instance is [`InstanceState::Unresponsive`].
    pub const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(20);
    /// Without a heartbeat for this long, it is no longer listed.
    pub const EXPIRES_AFTER: Duration = Duration::from_mins(10);

    /// The host and the process id: its [`id`](Self::id) without the random part.
    #[must_use]
    pub fn process(&self) -> &str {
        self.id.rsplit_once(':').map_or(&self.id, |(process, _)| process)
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
