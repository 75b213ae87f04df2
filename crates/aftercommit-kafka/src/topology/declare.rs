use std::time::{Duration, Instant};

use aftercommit_core::{BrokerError, Subscription};
use rdkafka::admin::{NewTopic, TopicReplication};
use rdkafka::producer::Producer as _;
use tracing::warn;

use super::admin::Admin;
use super::cluster::create_replicated;
use super::findings::{self, millis, with_headers};
use super::inspect::{TopicInfo, inspect, place};
use super::replication::Replication;
use super::retries::retries;
use super::settings::Settings;
use super::{check_names, dead_letter_topic};
use crate::client::link::{Link, with_link};
use crate::config::Config;
use crate::error::not_ready;

const WEEK: i64 = 7 * 24 * 3600 * 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The minimum wait for a new topic's leaders. A busy controller is slow when many topics are created.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the topics that the subscription needs, where they are missing.
pub(crate) async fn declare(config: &Config, subscription: &Subscription) -> Result<(), BrokerError> {
    check_names(subscription)?;
    let subscription = subscription.clone();
    with_link(config, move |link| create_missing(link, &subscription)).await
}

fn create_missing(link: &Link, subscription: &Subscription) -> Result<(), BrokerError> {
    let config = link.config();
    let source = subscription.source.as_str();
    let admin = Admin::open(config)?;
    let found = if let Some(found) = inspect(link, source)? {
        found
    } else {
        create_replicated(link, &admin, |replication| {
            create_source(&admin, source, config.partitions, replication)
        })?;
        wait_for_leaders(link, source)?
    };
    if let Some(partitions) = config.partitions
        && found.partitions != partitions
    {
        let reason =
            format!("the topic has {} partitions, but {partitions} are configured", found.partitions);
        return Err(BrokerError::Topology { place: place(source), reason, source: None });
    }
    if !subscription.has_failures_at_broker() {
        return Ok(());
    }
    let mut missing = Vec::new();
    for owned in OwnedTopic::all(subscription) {
        match inspect(link, &owned.topic)? {
            None => missing.push(owned),
            Some(info) if info.partitions > found.partitions && !owned.is_dead_letter() => {
                return Err(BrokerError::Topology {
                    place: place(&owned.topic),
                    reason: findings::unread(info.partitions, found.partitions),
                    source: None,
                });
            }
            Some(_) => {}
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let settings = admin.topic(source).unwrap_or_default();
    if settings.largest_message().is_none() {
        warn!(
            topic = source,
            "the topic's settings are not readable, so its retry and dead-letter topics get the broker's default \
             max.message.bytes and min.insync.replicas: allow DescribeConfigs on the topic, or set both on them yourself"
        );
    }
    let create = |replication| create(&admin, &missing, found.partitions, &settings, replication);
    if found.replicas > 1 {
        match create(Replication::of(found.replicas, Some(&settings)).inherited(config.replication)) {
            // Too few brokers are up, or a policy forbids it. The consumer starts, and the check reports the difference.
            Err(error @ BrokerError::Topology { .. }) => {
                create_replicated(link, &admin, create)?;
                warn!(topic = source, %error, "retry and dead-letter topics could not inherit the topic's replication");
            }
            created => created?,
        }
    } else {
        create_replicated(link, &admin, create)?;
    }
    for owned in &missing {
        wait_for_leaders(link, &owned.topic)?;
    }
    Ok(())
}

fn create_source(
    admin: &Admin,
    name: &str,
    partitions: Option<i32>,
    replication: Replication,
) -> Result<(), BrokerError> {
    let min_in_sync = replication.min_in_sync.map(|min| min.to_string());
    let mut topic = NewTopic::new(name, partitions.unwrap_or(-1), factor(replication.factor));
    if let Some(min) = &min_in_sync {
        topic = topic.set("min.insync.replicas", min);
    }
    admin.create(&[topic])
}

/// `partitions` and `source` are those of the subscription's topic.
fn create(
    admin: &Admin,
    owned_topics: &[OwnedTopic],
    partitions: i32,
    source: &Settings,
    replication: Replication,
) -> Result<(), BrokerError> {
    let settings: Vec<_> = owned_topics.iter().map(|owned| owned.settings(source, replication)).collect();
    let topics = owned_topics.iter().zip(&settings).map(|(owned, settings)| {
        // Dead letters are few, and one partition keeps them in order.
        let partitions = if owned.is_dead_letter() { 1 } else { partitions };
        let topic = NewTopic::new(&owned.topic, partitions, factor(replication.factor));
        settings.iter().fold(topic, |topic, (name, value)| topic.set(name, value))
    });
    admin.create(&topics.collect::<Vec<_>>())
}

/// A topic that belongs to one consumer.
struct OwnedTopic {
    topic: String,
    /// The delay of a retry tier; `None` for the dead-letter topic.
    delay: Option<Duration>,
}

impl OwnedTopic {
    fn all(subscription: &Subscription) -> Vec<Self> {
        let dead_letters = Self { topic: dead_letter_topic(subscription), delay: None };
        let retries = retries(subscription).into_iter();
        let retries = retries.map(|retry| Self { topic: retry.topic, delay: Some(retry.delay) });
        [dead_letters].into_iter().chain(retries).collect()
    }

    const fn is_dead_letter(&self) -> bool {
        self.delay.is_none()
    }

    /// The settings to create it with, given those of the source topic.
    fn settings(&self, source: &Settings, replication: Replication) -> Vec<(&'static str, String)> {
        let kept = match self.delay {
            None => -1,
            // At least the source topic's retention, and far longer than the delay.
            Some(delay) => match source.number("retention.ms") {
                Some(-1) => -1,
                retention => retention.unwrap_or(0).max(WEEK).max(millis(delay).saturating_mul(4)),
            },
        };
        let mut settings = vec![
            ("cleanup.policy", "delete".to_owned()),
            ("retention.ms", kept.to_string()),
            ("retention.bytes", "-1".to_owned()),
        ];
        if let Some(largest) = source.largest_message() {
            settings.push(("max.message.bytes", with_headers(largest).to_string()));
        }
        settings.extend(replication.min_in_sync.map(|min| ("min.insync.replicas", min.to_string())));
        if !self.is_dead_letter() {
            // The delay counts from the broker's clock, not the producer's.
            settings.push(("message.timestamp.type", "LogAppendTime".to_owned()));
        }
        settings
    }
}

fn factor(replicas: Option<i32>) -> TopicReplication<'static> {
    TopicReplication::Fixed(replicas.unwrap_or(-1))
}

/// Waits until every partition's leader knows the topic. Until then, clients are told that it does not exist.
fn wait_for_leaders(link: &Link, topic: &str) -> Result<TopicInfo, BrokerError> {
    let timeout = link.config().request_timeout.max(LEADER_TIMEOUT);
    let since = Instant::now();
    loop {
        if let Some(found) = inspect(link, topic)?
            && found.has_leaders
            && (0..found.partitions).all(|partition| is_known_to_leader(link, topic, partition, since))
        {
            return Ok(found);
        }
        if since.elapsed() >= timeout {
            let reason = format!("topic {topic} was created, but has no leader after {timeout:?}");
            return Err(not_ready(&link.address(), reason));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Tested by asking the leader for the partition's end offset.
fn is_known_to_leader(link: &Link, topic: &str, partition: i32, since: Instant) -> bool {
    let left =
        LEADER_TIMEOUT.saturating_sub(since.elapsed()).clamp(POLL_INTERVAL, link.config().request_timeout);
    link.client().client().fetch_watermarks(topic, partition, left).is_ok()
}
