//! Rebuilds a projection: empties its tables, and has its consumer handle its sources from their first messages.

mod plan;

use std::time::Duration;

use aftercommit_core::driver::facts::ConditionKind;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::history::Partition;
use aftercommit_core::{Broker, BrokerError, ConsumerName, Fault, StoreError, Subscription};
use aftercommit_inbox::driver::control::{Instance, InstanceState};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use self::plan::Plan;
use crate::Admin;
use crate::recording::Recording;

const PAUSE_REASON: &str =
    "a rebuild is being prepared; if that was interrupted, run `aftercommit consumer rebuild` again";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What to rebuild; see [`Admin::rebuild`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebuild {
    /// The consumer's stored name.
    pub consumer: ConsumerName,
    /// Every table that its handler writes, as `table` or `schema.table`. They are emptied in this order.
    pub tables: Vec<String>,
    /// How long to wait for its instances to pause. Default: 2 min.
    pub timeout: Duration,
    /// Confirms the rebuild although a trigger would append or schedule events again, or the database does not show whether one would.
    /// Default: `false`.
    pub allows_triggers: bool,
}

impl Rebuild {
    /// Describes a rebuild with the default timeout.
    #[must_use]
    pub const fn new(consumer: ConsumerName, tables: Vec<String>) -> Self {
        Self { consumer, tables, timeout: Duration::from_mins(2), allows_triggers: false }
    }
}

/// What a rebuild is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RebuildProgress {
    /// It waits for this many instances to pause.
    Pausing(usize),
    /// It has reset this many inbox records.
    Resetting(u64),
}

/// Why a rebuild did not begin.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// A rebuild could lose or double an effect. The text has the reason. Nothing was deleted.
    #[error("{0}")]
    Refused(String),
    /// The broker is unavailable or refuses. Nothing was deleted.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// The database is unavailable or refuses. Nothing was deleted.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The tables may have been emptied.
    #[error("the rebuild may have begun, and the consumer is still paused")]
    Unfinished(#[source] StoreError),
}

impl Admin {
    /// Fails as [`rebuild`](Self::rebuild) would before it pauses the consumer.
    ///
    /// # Errors
    /// [`RebuildError`] if the consumer cannot be rebuilt, or a server cannot be asked.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn check_rebuild(&self, broker: &dyn Broker, rebuild: &Rebuild) -> Result<(), RebuildError> {
        Plan::new(self, broker, rebuild).await?;
        // Last, so that nobody confirms a rebuild that is refused anyway.
        plan::check_triggers(self, rebuild).await
    }

    /// Empties a consumer's tables and has it handle all messages again, completes the recording, and returns the number of
    /// messages that it had handled. Those append no event this time.
    ///
    /// It pauses the consumer, moves its position, and resets the tables and the inbox in one transaction. It then resumes the
    /// consumer, unless an operator had paused it.
    ///
    /// ```no_run
    /// # async fn example(admin: aftercommit_admin::Admin, broker: &dyn aftercommit_core::Broker)
    /// # -> Result<(), aftercommit_core::BoxError> {
    /// use aftercommit_admin::{Operation, Operator, Rebuild};
    ///
    /// let rebuild = Rebuild::new(aftercommit_core::ConsumerName::new("totals")?, vec!["order_totals".to_owned()]);
    /// let operator = Operator::new("alice", "script");
    /// let recording = admin.record(&operator, &Operation::Rebuild(&rebuild), None, Default::default()).await?;
    /// admin.rebuild(broker, &rebuild, recording, |_| {}).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`RebuildError::Refused`] unless every source still has its first message, for a lease handler, and for a
    /// [trigger](Rebuild::allows_triggers) that appends events.
    ///
    /// # Cancel safety
    /// If cancelled, the consumer may stay paused. Resuming it and repeating the call are both safe.
    pub async fn rebuild(
        &self,
        broker: &dyn Broker,
        rebuild: &Rebuild,
        recording: Recording,
        progress: impl Fn(RebuildProgress) + Sync,
    ) -> Result<u64, RebuildError> {
        let change = async {
            self.check_rebuild(broker, rebuild).await?;
            let consumer = &rebuild.consumer;
            let pauses = self.control.pauses(Some(consumer)).await?;
            let was_paused = pauses.iter().any(|pause| pause.reason != PAUSE_REASON);
            if !was_paused {
                self.control.pause(consumer, PAUSE_REASON).await?;
            }
            let result = self.rebuild_paused(broker, rebuild, &progress).await;
            if was_paused || matches!(result, Err(RebuildError::Unfinished(_))) {
                return result;
            }
            match self.control.resume(consumer).await {
                Err(error) if result.is_ok() => Err(RebuildError::Unfinished(error)),
                // The status shows a pause that remains.
                _ => result,
            }
        };
        recording.run(async { change.await.inspect(|records| recording.set_changed(*records)) }).await
    }

    async fn rebuild_paused(
        &self,
        broker: &dyn Broker,
        rebuild: &Rebuild,
        progress: &(dyn Fn(RebuildProgress) + Sync),
    ) -> Result<u64, RebuildError> {
        let deadline = Instant::now() + rebuild.timeout.min(Duration::from_hours(24));
        self.wait_for_pause(&rebuild.consumer, deadline, progress).await?;
        let before = Plan::new(self, broker, rebuild).await?;
        let result = self.reset(broker, rebuild, &before, deadline, progress).await;
        // A position that stays at the first message costs duplicates, and brings discarded messages back.
        if !matches!(result, Ok(_) | Err(RebuildError::Unfinished(_))) {
            for (subscription, log) in &before.sources {
                if let Err(error) = broker.seek(subscription, &log.partitions).await {
                    tracing::warn!(error = %inert(chain(&error)), "failed to restore the consumer's position");
                }
            }
        }
        result
    }

    /// The position moves first, because that deletes nothing: the inbox skips what is delivered again.
    async fn reset(
        &self,
        broker: &dyn Broker,
        rebuild: &Rebuild,
        before: &Plan,
        deadline: Instant,
        progress: &(dyn Fn(RebuildProgress) + Sync),
    ) -> Result<u64, RebuildError> {
        for (subscription, log) in &before.sources {
            seek_to_first(broker, subscription, &log.partitions, deadline).await?;
        }
        // The broker may have deleted the first messages until the position held them.
        let after = Plan::new(self, broker, rebuild).await?;
        let mut partitions = after.sources.iter().flat_map(|(_, log)| &log.partitions);
        if let Some(partition) = partitions.find(|it| it.next != it.first) {
            let reason = format!(
                "its position in {} did not move; stop any other client of its group",
                partition.name
            );
            return Err(RebuildError::Refused(reason));
        }
        let report = |records| progress(RebuildProgress::Resetting(records));
        let reset = self.control.begin_rebuild(&rebuild.consumer, &rebuild.tables, after.messages(), &report);
        reset.await.map_err(|error| match error.fault() {
            Fault::Refused | Fault::Schema | Fault::Conflict => RebuildError::Store(error),
            _ => RebuildError::Unfinished(error),
        })
    }

    async fn wait_for_pause(
        &self,
        consumer: &ConsumerName,
        deadline: Instant,
        progress: &(dyn Fn(RebuildProgress) + Sync),
    ) -> Result<(), RebuildError> {
        let mut paused_at = None;
        loop {
            let reports = self.reports().await?;
            let since = *paused_at.get_or_insert(reports.now);
            let instances =
                reports.instances.map_err(|table| StoreError::new(Fault::Schema, table.reason))?;
            let own = instances.iter().filter(|it| it.consumer == consumer.as_str());
            let (paused, others): (Vec<_>, Vec<_>) = own.partition(|it| is_paused_after(it, since));
            if let Some(instance) =
                paused.iter().find(|it| ConditionKind::ReadyToRebuild.find(&it.conditions).is_none())
            {
                return Err(RebuildError::Refused(format!(
                    "its instance {} could repeat effects; replace it with one of the latest deployment",
                    instance.process()
                )));
            }
            let Some(instance) = others.first() else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(RebuildError::Refused(format!(
                    "its instance {} is {} and has not paused; wait longer, since a killed instance stays listed for 10 min",
                    instance.process(),
                    instance.state.as_str()
                )));
            }
            progress(RebuildProgress::Pausing(others.len()));
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// An earlier heartbeat may be from a pause that has just ended.
fn is_paused_after(instance: &Instance, time: OffsetDateTime) -> bool {
    instance.state == InstanceState::Paused && instance.seen_at > Some(time)
}

/// A broker may refuse until it has noticed that the instances have left.
async fn seek_to_first(
    broker: &dyn Broker,
    subscription: &Subscription,
    partitions: &[Partition],
    deadline: Instant,
) -> Result<(), BrokerError> {
    let mut first = partitions.to_vec();
    first.iter_mut().for_each(|partition| partition.next = partition.first);
    loop {
        match broker.seek(subscription, &first).await {
            Err(error) if error.is_retryable() && Instant::now() < deadline => sleep(4 * POLL_INTERVAL).await,
            result => return result,
        }
    }
}
