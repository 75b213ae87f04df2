//! Deletes old inbox records. A message whose record is gone is handled again if it is redelivered.
//!
//! Age alone does not make a record safe to delete: a backlog can hold a duplicate of any age. So each instance records the time
//! through which its source is known to be consumed, and a record's age is measured from the earliest such time of its consumer.
//!
//! ```no_run
//! # use aftercommit_inbox::{Consumer, InboxStore, Retention};
//! # fn example<S: InboxStore>(consumer: Consumer<S>) -> Consumer<S> {
//! consumer.retention(Retention::days(7))
//! # }
//! ```

mod intake;
pub(crate) mod progress;
pub(crate) mod prune;
mod pruner;
pub(crate) mod store;
mod watermark;

use std::time::Duration;

use aftercommit_core::{Broker, BrokerError, ConfigError, ConsumerName, Subscription};

pub(crate) use intake::Intake;
pub(crate) use progress::{ProgressReport, Recorded, SourceProgress};
pub(crate) use prune::Pruned;
pub(crate) use pruner::Pruner;
pub(crate) use store::{Prune, RetentionStore};
pub(crate) use watermark::Watermark;

/// The longest age that is subtracted from a timestamp: 100 years.
pub const MAX_AGE: Duration = Duration::from_hours(100 * 365 * 24);

/// How long an outbox keeps its published events by default, and so can publish them again: 7 days.
pub const REPUBLISHING_TIME: Duration = Duration::from_hours(7 * 24);

/// Brokers can take this long to notice a dead consumer and redeliver its messages.
pub(crate) const REDELIVERY_TIME: Duration = Duration::from_hours(1);

const WHAT: &str = "the inbox retention";

const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const MAX_REPORT_INTERVAL: Duration = Duration::from_mins(1);

/// Whether a consumer without a [`Retention`] of its own derives one from its sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pruning {
    /// It does, unless it has kept older records so far.
    Unstated,
    Enabled,
    Disabled,
    /// Its service has derived one, or has found that none is safe.
    Derived,
}

/// How long a consumer keeps its inbox records; see [`Consumer::retention`](crate::Consumer::retention).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    pub(crate) age: Duration,
    pub(crate) archive: bool,
    ignores_broker: bool,
    /// Set if it is derived from the sources: for how long a producer can publish an event again.
    republishing: Option<Duration>,
}

impl Retention {
    /// Keeps a record for at least `age` after its message was handled. That must exceed the longest time after which the
    /// message can be published again: by a retry, an outbox relay, a replay or a restored backup.
    #[must_use]
    pub const fn new(age: Duration) -> Self {
        Self { age, archive: false, ignores_broker: false, republishing: None }
    }

    /// [`new`](Self::new) in days.
    #[must_use]
    pub const fn days(days: u32) -> Self {
        Self::new(Duration::from_hours(days as u64 * 24))
    }

    /// Returns a retention that outlasts every redelivery from the sources of one inbox, or `None` if a source's
    /// [replay window](Broker::replay_window) is unlimited or unknown.
    ///
    /// It is the longest window plus [`REPUBLISHING_TIME`], because an event that is published again on its outbox's last day then
    /// stays at the broker for a whole window. A running consumer extends it when the window grows, and prunes no further while the
    /// window is unknown.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker cannot be asked.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn for_sources(
        broker: &dyn Broker,
        subscriptions: &[&Subscription],
    ) -> Result<Option<Self>, BrokerError> {
        Self::for_republished_sources(broker, subscriptions, REPUBLISHING_TIME).await
    }

    /// Like [`for_sources`](Self::for_sources), for producers that can publish an event again within `republishing`.
    ///
    /// # Errors
    /// As [`for_sources`](Self::for_sources).
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn for_republished_sources(
        broker: &dyn Broker,
        subscriptions: &[&Subscription],
        republishing: Duration,
    ) -> Result<Option<Self>, BrokerError> {
        let mut age = republishing;
        for subscription in subscriptions {
            let Some(window) = broker.replay_window(subscription).await? else { return Ok(None) };
            let retries = subscription.retry.longest().saturating_mul(2);
            age = age.max(window.saturating_add(republishing)).max(retries);
        }
        Ok((age <= MAX_AGE).then(|| Self { republishing: Some(republishing), ..Self::new(age) }))
    }

    /// Whether it follows the replay windows of its sources.
    pub(crate) const fn is_derived(&self) -> bool {
        self.republishing.is_some()
    }

    /// The age that a record of this source needs now, or `None` if that is unlimited or unknown. Cancel safe.
    pub(crate) async fn current_age(
        &self,
        broker: &dyn Broker,
        subscription: &Subscription,
    ) -> Result<Option<Duration>, BrokerError> {
        let Some(republishing) = self.republishing else { return Ok(Some(self.age)) };
        let current = Self::for_republished_sources(broker, &[subscription], republishing).await?;
        Ok(current.map(|current| current.age.max(self.age)))
    }

    /// Moves the records to the table `inbox_archive`. Archived records do not prevent duplicates, and nothing deletes them.
    #[must_use]
    pub const fn archive(mut self) -> Self {
        self.archive = true;
        self
    }

    /// Starts even if the broker keeps acknowledged messages so long that downtime alone can redeliver pruned ones. They would
    /// be **handled twice**.
    #[must_use]
    pub const fn ignore_broker_retention(mut self) -> Self {
        self.ignores_broker = true;
        self
    }

    /// Compares it with the subscription's retry delays, and has [`Broker::check`] compare
    /// it with the broker's retention. A consumer does this when it starts.
    ///
    /// # Errors
    /// [`ConfigError`] if it does not exceed the retry delays, or exceeds [`MAX_AGE`].
    pub fn apply_to(&self, subscription: &mut Subscription) -> Result<(), ConfigError> {
        let age = self.age;
        let retries = subscription.retry.longest();
        if age <= retries {
            let reason = format!(
                "{age:?} does not exceed the retry delays, {retries:?} in total, so a retried copy could be handled twice; \
                 raise the retention or shorten the delays"
            );
            return Err(ConfigError::Invalid { what: WHAT, reason });
        }
        self.check(&subscription.consumer)?;
        subscription.inbox_retention = (!self.ignores_broker).then_some(age);
        Ok(())
    }

    pub(crate) fn check(&self, consumer: &ConsumerName) -> Result<(), ConfigError> {
        if self.age.is_zero() {
            return Err(ConfigError::Zero { what: WHAT });
        }
        if self.age > MAX_AGE {
            let reason = "it exceeds 100 years; disable pruning to keep records for ever".to_owned();
            return Err(ConfigError::Invalid { what: WHAT, reason });
        }
        if self.age < REDELIVERY_TIME {
            tracing::warn!(
                %consumer, retention = ?self.age,
                "the inbox retention is under an hour; a message that the broker redelivers later is handled twice"
            );
        }
        Ok(())
    }

    /// How often an instance records its progress.
    pub(crate) fn report_interval(&self) -> Duration {
        (self.age / 30).clamp(MIN_REPORT_INTERVAL, MAX_REPORT_INTERVAL)
    }
}

impl From<Duration> for Retention {
    fn from(age: Duration) -> Self {
        Self::new(age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(retention: Retention) -> Result<Option<Duration>, String> {
        let mut subscription = Subscription::new("billing", "orders").unwrap();
        retention.apply_to(&mut subscription).map_err(|error| error.to_string())?;
        Ok(subscription.inbox_retention)
    }

    #[test]
    fn retention_shorter_than_the_retry_delays_is_refused() {
        let delays = Duration::from_secs(30 + 300 + 1800);
        for age in [Duration::ZERO, Duration::from_secs(1801), delays] {
            assert!(apply(age.into()).unwrap_err().contains("2130s in total"), "{age:?}");
        }
        assert!(apply((delays + Duration::from_secs(1)).into()).is_ok());
        assert!(apply(Duration::MAX.into()).unwrap_err().contains("100 years"));
    }

    #[test]
    fn broker_check_gets_the_retention_unless_disabled() {
        assert_eq!(apply(Retention::days(7)), Ok(Some(Duration::from_secs(604_800))));
        assert_eq!(apply(Retention::days(7).ignore_broker_retention()), Ok(None));
    }
}
