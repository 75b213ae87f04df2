use std::time::Duration;

use aftercommit_core::{BrokerError, SourceState, Subscription};
use rdkafka::error::KafkaError;
use rdkafka::metadata::{Metadata, MetadataTopic};
use rdkafka::types::RDKafkaErrorCode as Code;

use super::check_topic_name;
use super::retries::{Retry, former, retries};
use crate::client::link::{Link, with_link};
use crate::config::Config;
use crate::error::broker_error;

/// The time allowed for a new topic to reach the metadata of every broker.
pub(super) const PROPAGATION: Duration = Duration::from_secs(1);

/// A topic's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicInfo {
    pub(super) partitions: i32,
    /// The lowest replica count of any partition.
    pub(super) replicas: usize,
    pub(super) has_leaders: bool,
}

/// Fails with [`BrokerError::Topology`] if the topic is missing. Cancel safe.
pub(crate) async fn exists(config: &Config, topic: &str) -> Result<(), BrokerError> {
    check_topic_name(topic)?;
    let topic = topic.to_owned();
    with_link(config, move |link| require(link, &topic).map(drop)).await
}

/// Cancel safe.
pub(crate) async fn state(config: &Config, topic: &str) -> Result<SourceState, BrokerError> {
    check_topic_name(topic)?;
    let topic = topic.to_owned();
    with_link(config, move |link| {
        let metadata = link.metadata(Some(&topic))?;
        // A starting or stopping broker may list neither brokers nor topics.
        if metadata.brokers().is_empty() {
            return Ok(SourceState::Unknown);
        }
        if expected_in(link, &metadata, &topic)?.is_none() {
            return Ok(SourceState::Missing);
        }
        Ok(link.topic_id(&topic).map_or(SourceState::Present, SourceState::Identified))
    })
    .await
}

/// Returns the subscription's retry tiers, including those of earlier deployments. Fails with [`BrokerError::Topology`] if
/// the source topic or a current tier is missing. Cancel safe.
pub(crate) async fn require_all(
    config: &Config,
    subscription: &Subscription,
) -> Result<Vec<Retry>, BrokerError> {
    let subscription = subscription.clone();
    with_link(config, move |link| {
        let mut known = retries(&subscription);
        require(link, &subscription.source)?;
        for retry in &known {
            require(link, &retry.topic)?;
        }
        let all = link.metadata(None)?;
        for former in all.topics().iter().filter_map(|topic| former(&subscription, topic.name())) {
            if !known.contains(&former) {
                known.push(former);
            }
        }
        Ok(known)
    })
    .await
}

pub(super) fn require(link: &Link, topic: &str) -> Result<TopicInfo, BrokerError> {
    let reason =
        "the topic does not exist; declare the subscription, or create the topic with your own tooling";
    let missing = || BrokerError::Topology { place: place(topic), reason: reason.to_owned(), source: None };
    inspect_expected(link, topic)?.ok_or_else(missing)
}

pub(super) fn place(topic: &str) -> String {
    format!("topic {topic}")
}

/// Returns `None` if the topic does not exist.
pub(super) fn inspect(link: &Link, topic: &str) -> Result<Option<TopicInfo>, BrokerError> {
    find(link, &link.metadata(Some(topic))?, topic)
}

fn find(link: &Link, metadata: &Metadata, topic: &str) -> Result<Option<TopicInfo>, BrokerError> {
    let Some(found) = metadata.topics().iter().find(|found| found.name() == topic) else { return Ok(None) };
    match found.error().map(Code::from) {
        None => Ok(Some(describe(found))),
        // The topic was just created, and leaders are being elected.
        Some(Code::LeaderNotAvailable) => Ok(Some(TopicInfo { has_leaders: false, ..describe(found) })),
        Some(Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownTopicId) => Ok(None),
        Some(code) => {
            let error = KafkaError::MetadataFetch(code);
            Err(broker_error(&link.address(), &place(topic), "fetch the topic metadata", error))
        }
    }
}

/// Like [`inspect`], but asks a cluster twice, because the topic may just have been declared through another broker.
pub(super) fn inspect_expected(link: &Link, topic: &str) -> Result<Option<TopicInfo>, BrokerError> {
    expected_in(link, &link.metadata(Some(topic))?, topic)
}

/// Like [`inspect_expected`], with the first response.
pub(super) fn expected_in(
    link: &Link,
    metadata: &Metadata,
    topic: &str,
) -> Result<Option<TopicInfo>, BrokerError> {
    let found = find(link, metadata, topic)?;
    if found.is_some() || metadata.brokers().len() == 1 {
        return Ok(found);
    }
    std::thread::sleep(PROPAGATION);
    inspect(link, topic)
}

pub(super) fn describe(topic: &MetadataTopic) -> TopicInfo {
    let partitions = topic.partitions();
    TopicInfo {
        partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        replicas: partitions.iter().map(|partition| partition.replicas().len()).min().unwrap_or(0),
        has_leaders: !partitions.is_empty() && partitions.iter().all(|partition| partition.leader() >= 0),
    }
}
