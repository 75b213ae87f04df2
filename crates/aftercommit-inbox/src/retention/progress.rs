//! How far each source is consumed.

use std::time::Duration;

use aftercommit_core::{ConsumerName, Subscription};
use time::OffsetDateTime;

use super::Retention;
use crate::lease::new_token;

/// What one instance knows about its source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProgressReport {
    /// The consumer.
    pub consumer: ConsumerName,
    /// The broker's name.
    pub broker: String,
    /// The queue or topic.
    pub source: String,
    /// Identifies the instance. It changes whenever the instance may have lost deliveries.
    pub instance: String,
    /// Its retention, which can change between reports.
    pub retention: Option<Duration>,
    /// Whether that archives.
    pub archives: bool,
    /// Every message that the broker stored before this time was delivered to some instance.
    pub delivered_through: Option<OffsetDateTime>,
    /// The same, and this instance has settled those that it received.
    pub consumed_through: Option<OffsetDateTime>,
    /// Without another report, the broker has taken this instance's deliveries back after this long.
    pub expires_in: Duration,
    /// Set if the instance asks for the turn to prune: the minimum time since the last turn.
    pub prune_interval: Option<Duration>,
}

impl ProgressReport {
    pub(crate) fn first(subscription: &Subscription, broker: &str, retention: Option<Retention>) -> Self {
        Self {
            retention: retention.map(|retention| retention.age),
            archives: retention.is_some_and(|retention| retention.archive),
            ..Self::new(subscription.consumer.clone(), broker, &subscription.source, &new_token())
        }
    }

    /// Creates the report of an instance that knows nothing and has no retention.
    #[must_use]
    pub fn new(consumer: ConsumerName, broker: &str, source: &str, instance: &str) -> Self {
        Self {
            consumer,
            broker: broker.to_owned(),
            source: source.to_owned(),
            instance: instance.to_owned(),
            retention: None,
            archives: false,
            delivered_through: None,
            consumed_through: None,
            expires_in: Duration::ZERO,
            prune_interval: None,
        }
    }
}

/// The result of [`RetentionStore::record_progress`](super::RetentionStore::record_progress).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recorded {
    /// The database's time.
    pub now: OffsetDateTime,
    /// All sources of the consumer.
    pub sources: Vec<SourceProgress>,
    /// Whether the caller has the turn to prune. No instance gets it while a source's progress is unknown.
    pub may_prune: bool,
}

impl Recorded {
    /// Creates a result.
    #[must_use]
    pub const fn new(now: OffsetDateTime, sources: Vec<SourceProgress>, may_prune: bool) -> Self {
        Self { now, sources, may_prune }
    }

    /// The time before which records may be pruned, if it is known: the earliest progress less the longest retention.
    #[must_use]
    pub fn cutoff(&self) -> Option<OffsetDateTime> {
        let retention = self.sources.iter().filter_map(|source| source.retention).max()?;
        SourceProgress::slowest(&self.sources)?
            .consumed_through?
            .min(self.now)
            .checked_sub(retention.try_into().ok()?)
    }
}

/// The reports of one source, combined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceProgress {
    /// The broker's name.
    pub broker: String,
    /// The queue or topic.
    pub source: String,
    /// The longest retention.
    pub retention: Option<Duration>,
    /// The latest [`ProgressReport::delivered_through`].
    pub delivered_through: Option<OffsetDateTime>,
    /// The earliest [`ProgressReport::consumed_through`], or `None` if one is unknown.
    pub consumed_through: Option<OffsetDateTime>,
    /// Whether a report has not expired, so that an instance may be running.
    pub is_active: bool,
    /// The number of reports, which is at least that of the instances that have last run together.
    pub reports: u64,
}

impl SourceProgress {
    /// Returns the source that limits pruning.
    #[must_use]
    pub fn slowest(sources: &[Self]) -> Option<&Self> {
        sources.iter().min_by_key(|source| source.consumed_through)
    }
}
