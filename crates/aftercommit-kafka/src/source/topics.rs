//! The topics that one subscription reads.
//!
//! The group assigns only the source topic's partitions. The owner of one also reads the same partition number of each
//! retry tier, so a key stays with one member. Subscribing to the tiers would not work: the cooperative assignor
//! balances only the total count, and can give one member the whole source topic and the others only idle tier
//! partitions.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aftercommit_core::{BrokerError, Subscription};
use rdkafka::TopicPartitionList;

use crate::config::Config;
use crate::topology::{self, Retry};

/// The source topic, followed by its retry tiers.
#[derive(Clone, Debug)]
pub(crate) struct Topics {
    all: Vec<Retry>,
    /// How many tiers the subscription publishes to. Those after them are an earlier deployment's, and are only drained.
    current_tiers: usize,
    /// The subscription, if its failures are in the database, so that the tiers are only drained.
    draining: Option<Arc<Subscription>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Partition {
    /// The index into [`Topics`].
    pub(crate) topic: usize,
    pub(crate) number: i32,
}

impl Partition {
    #[cfg(test)]
    pub(crate) const fn source(number: i32) -> Self {
        Self { topic: 0, number }
    }

    pub(crate) const fn is_source(self) -> bool {
        self.topic == 0
    }
}

impl Topics {
    pub(crate) fn new(source: impl Into<String>, retries: Vec<Retry>) -> Self {
        let source = Retry { topic: source.into(), delay: Duration::ZERO };
        let current_tiers = retries.len();
        Self { all: [source].into_iter().chain(retries).collect(), current_tiers, draining: None }
    }

    /// Fails if a topic that the subscription needs is missing. Cancel safe.
    pub(crate) async fn look_up(config: &Config, subscription: &Subscription) -> Result<Self, BrokerError> {
        let retries = topology::require_all(config, subscription).await?;
        let draining = (!subscription.has_failures_at_broker()).then(|| Arc::new(subscription.clone()));
        let current_tiers = topology::retries(subscription).len();
        Ok(Self { current_tiers, draining, ..Self::new(&*subscription.source, retries) })
    }

    /// The topics for a new client. Fails only without the source: the topology check reports a missing tier. Cancel safe.
    pub(crate) async fn refreshed(&self, config: &Config) -> Result<Self, BrokerError> {
        match &self.draining {
            Some(subscription) => Self::look_up(config, subscription).await,
            None => topology::exists(config, self.source()).await.map(|()| self.clone()),
        }
    }

    /// Whether there are tiers that the operator may delete, or revoke the access to, at any time.
    pub(crate) const fn has_optional_tiers(&self) -> bool {
        self.draining.is_some() && self.all.len() > 1
    }

    pub(crate) const fn is_former_tier(&self, partition: Partition) -> bool {
        partition.topic > self.current_tiers
    }

    pub(crate) fn source(&self) -> &str {
        // The list is never empty.
        self.all.first().map_or("", |source| &source.topic)
    }

    pub(crate) fn name(&self, partition: Partition) -> &str {
        self.all.get(partition.topic).map_or("", |known| &known.topic)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|known| known.topic.as_str())
    }

    /// Names a partition in messages.
    pub(crate) fn describe(&self, partition: Partition) -> String {
        let of = if partition.is_source() { String::new() } else { format!(" of {}", self.name(partition)) };
        format!("partition {}{of}", partition.number)
    }

    pub(crate) fn find(&self, topic: &str, number: i32) -> Option<Partition> {
        let topic = self.all.iter().position(|known| known.topic == topic)?;
        Some(Partition { topic, number })
    }

    /// The given source partitions, and the matching partitions of every retry tier.
    pub(crate) fn with_retries(&self, given: &TopicPartitionList) -> Vec<Partition> {
        let numbers = given.elements().into_iter().map(|element| element.partition());
        numbers.flat_map(|number| (0..self.all.len()).map(move |topic| Partition { topic, number })).collect()
    }

    pub(crate) fn list(&self, partitions: &[Partition]) -> TopicPartitionList {
        let mut list = TopicPartitionList::with_capacity(partitions.len());
        for partition in partitions {
            list.add_partition(self.name(*partition), partition.number);
        }
        list
    }

    /// The remaining delay of a record with this timestamp, in milliseconds since the Unix epoch.
    ///
    /// Clocks differ and a producer can set any timestamp, so the result never exceeds the tier's delay.
    pub(crate) fn wait(&self, partition: Partition, timestamp: Option<i64>) -> Duration {
        let delay = self.all.get(partition.topic).map_or(Duration::ZERO, |known| known.delay);
        if delay.is_zero() {
            return delay;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = timestamp.and_then(|millis| u64::try_from(millis).ok()).map(Duration::from_millis);
        // The timestamp is truncated, so it may be up to a millisecond early.
        let passed = timestamp
            .map_or(Duration::ZERO, |timestamp| now.saturating_sub(timestamp + TIMESTAMP_RESOLUTION));
        delay.saturating_sub(passed)
    }
}

const TIMESTAMP_RESOLUTION: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(30);

    fn topics() -> Topics {
        let retry = |topic: &str, delay| Retry { topic: topic.to_owned(), delay };
        Topics::new("t", vec![retry("t.c.retry", Duration::ZERO), retry("t.c.retry.30s", DELAY)])
    }

    #[test]
    fn source_partition_is_paired_with_the_same_partition_of_each_tier() {
        let topics = topics();
        let mut assigned = TopicPartitionList::new();
        assigned.add_partition("t", 4);
        let all = topics.with_retries(&assigned);
        assert_eq!(all, [0, 1, 2].map(|topic| Partition { topic, number: 4 }));
        let list = topics.list(&all);
        let names: Vec<_> =
            list.elements().iter().map(|element| (element.topic().to_owned(), element.partition())).collect();
        assert_eq!(names, ["t", "t.c.retry", "t.c.retry.30s"].map(|name| (name.to_owned(), 4)));
        assert_eq!(topics.find("t.c.retry.30s", 4), Some(all[2]));
        assert_eq!(topics.find("other", 4), None);
    }

    #[test]
    fn wait_starts_at_the_timestamp_and_never_exceeds_the_delay() {
        let (topics, tier) = (topics(), Partition { topic: 2, number: 0 });
        let now = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let wait = |timestamp| topics.wait(tier, timestamp);
        let half = wait(Some(now - 15_000));
        assert!(half <= Duration::from_secs(16) && half > Duration::from_secs(1), "{half:?}");
        assert_eq!(wait(Some(now - 31_000)), Duration::ZERO);
        for invalid in [None, Some(-1), Some(i64::MIN), Some(now + 86_400_000), Some(i64::MAX)] {
            assert_eq!(wait(invalid), DELAY, "{invalid:?}");
        }
        assert_eq!(topics.wait(Partition { topic: 1, number: 0 }, Some(now)), Duration::ZERO);
        assert_eq!(topics.wait(Partition::source(0), None), Duration::ZERO);
    }
}
