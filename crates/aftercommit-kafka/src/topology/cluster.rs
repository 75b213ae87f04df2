//! Replicates a new topic as far as the cluster allows. Kafka's own default is one replica on a cluster of any size.
//!
//! Metadata omits a broker that is down, but a KRaft controller still assigns replicas to it. So the controller is asked for the
//! highest factor first, and a lower one follows only if it refuses.

use std::collections::BTreeSet;

use aftercommit_core::BrokerError;
use rdkafka::error::KafkaError;
use rdkafka::metadata::{MetadataBroker, MetadataPartition, MetadataTopic};
use rdkafka::types::RDKafkaErrorCode as Code;
use tracing::warn;

use super::admin::Admin;
use super::replication::Replication;
use super::settings::Settings;
use crate::client::link::Link;
use crate::error::{code, not_ready};

/// The lowest factor with which a topic stays both durable and writable while one broker is down.
const FACTOR: i32 = 3;
const MIN_IN_SYNC: i32 = 2;

/// What decides the replication of a new topic.
struct Cluster {
    /// The brokers that are up or have a replica.
    known_brokers: usize,
    has_offsets_topic: bool,
    /// The settings of one broker. Empty if they cannot be read.
    defaults: Settings,
}

impl Cluster {
    fn inspect(link: &Link, admin: &Admin) -> Result<Self, BrokerError> {
        let metadata = link.metadata(None)?;
        let partitions = metadata.topics().iter().flat_map(MetadataTopic::partitions);
        let mut ids: BTreeSet<i32> = partitions.flat_map(MetadataPartition::replicas).copied().collect();
        ids.extend(metadata.brokers().iter().map(MetadataBroker::id));
        let defaults = metadata.brokers().first().and_then(|broker| admin.broker(broker.id()).ok());
        Ok(Self {
            known_brokers: ids.len(),
            has_offsets_topic: metadata.topics().iter().any(|topic| topic.name() == "__consumer_offsets"),
            defaults: defaults.unwrap_or_default(),
        })
    }

    /// Whether the cluster has several brokers, including those that are down or have not started yet.
    fn has_several_brokers(&self) -> bool {
        // No group can be used until this many brokers have registered, so a single node sets it to 1.
        let offsets_factor = self.defaults.number("offsets.topic.replication.factor");
        let awaits_brokers = !self.has_offsets_topic && offsets_factor.is_some_and(|factor| factor > 1);
        self.known_brokers > 1 || awaits_brokers
    }

    /// The replications to try, strongest first. None is weaker than the broker's defaults, where those can be read.
    fn candidates(&self, configured: Option<i32>) -> Vec<Replication> {
        if let Some(factor) = configured {
            return vec![self.with_factor(factor)];
        }
        let default = self.defaults.number("default.replication.factor");
        let default = default.and_then(|factor| i32::try_from(factor).ok()).unwrap_or(1);
        let lowest = default.max(if self.has_several_brokers() { 2 } else { 1 });
        (lowest..=lowest.max(FACTOR)).rev().map(|factor| self.with_factor(factor)).collect()
    }

    fn with_factor(&self, factor: i32) -> Replication {
        let default = self.defaults.number("min.insync.replicas");
        let is_default_enough = default.is_some_and(|min| min >= i64::from(MIN_IN_SYNC));
        // With two replicas, the minimum would stop all writes during each broker's restart.
        let raises_minimum = factor >= FACTOR && !is_default_enough;
        Replication { factor: Some(factor), min_in_sync: raises_minimum.then_some(MIN_IN_SYNC) }
    }
}

/// Calls `create` with the strongest replication that the cluster accepts. Blocks.
pub(super) fn create_replicated(
    link: &Link,
    admin: &Admin,
    create: impl Fn(Replication) -> Result<(), BrokerError>,
) -> Result<(), BrokerError> {
    let configured = link.config().replication;
    let fallback = Replication::configured(configured);
    for replication in Cluster::inspect(link, admin)?.candidates(configured) {
        match create(replication) {
            Err(error) if configured.is_none() && has_too_few_brokers(&error) => {}
            // Hosted services have policies that allow only their own settings.
            Err(error @ BrokerError::Topology { .. }) if replication != fallback => {
                create(fallback)?;
                warn!(%error, "the cluster refused the replication settings of a new topic, which has its defaults instead");
                return Ok(());
            }
            created => return created,
        }
    }
    let reason =
        "too few brokers are up to replicate a new topic; start the others, or set `replication` in the URL";
    Err(not_ready(&link.address(), reason.to_owned()))
}

fn has_too_few_brokers(error: &BrokerError) -> bool {
    let BrokerError::Topology { source: Some(source), .. } = error else { return false };
    source.downcast_ref::<KafkaError>().and_then(code) == Some(Code::InvalidReplicationFactor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::broker_error;

    fn cluster(known_brokers: usize, defaults: &[(&str, &str)]) -> Cluster {
        Cluster { known_brokers, has_offsets_topic: false, defaults: Settings::of(defaults) }
    }

    fn factors(cluster: &Cluster) -> Vec<i32> {
        cluster.candidates(None).iter().filter_map(|replication| replication.factor).collect()
    }

    #[test]
    fn only_a_single_node_gets_one_replica() {
        assert_eq!(factors(&cluster(1, &[("offsets.topic.replication.factor", "1")])), [3, 2, 1]);
        assert_eq!(factors(&cluster(1, &[])), [3, 2, 1]);
        assert_eq!(factors(&cluster(2, &[])), [3, 2]);
        let starting = cluster(1, &[("offsets.topic.replication.factor", "3")]);
        assert_eq!(factors(&starting), [3, 2]);
        assert_eq!(factors(&Cluster { has_offsets_topic: true, ..starting }), [3, 2, 1]);
    }

    #[test]
    fn stronger_defaults_and_a_configured_factor_are_kept() {
        let strong = cluster(9, &[("default.replication.factor", "5"), ("min.insync.replicas", "3")]);
        assert_eq!(strong.candidates(None), [Replication::configured(Some(5))]);
        let weak = cluster(9, &[("default.replication.factor", "1"), ("min.insync.replicas", "1")]);
        let durable = Replication { factor: Some(3), min_in_sync: Some(2) };
        assert_eq!(weak.candidates(None), [durable, Replication::configured(Some(2))]);
        assert_eq!(weak.candidates(Some(3)), [durable]);
        assert_eq!(weak.candidates(Some(1)), [Replication::configured(Some(1))]);
    }

    #[test]
    fn too_few_brokers_are_told_from_a_policy() {
        let refusal = |code| broker_error("h:1", "topic t", "create a topic", KafkaError::AdminOp(code));
        assert!(has_too_few_brokers(&refusal(Code::InvalidReplicationFactor)));
        assert!(!has_too_few_brokers(&refusal(Code::PolicyViolation)));
    }
}
