//! The admin client. Every call blocks, for a bounded time.

#[cfg(feature = "oauth")]
mod connection;
#[cfg(feature = "oauth")]
mod direct;
mod library;
mod requests;

use std::cell::Cell;

use aftercommit_core::BrokerError;
use rdkafka::admin::{NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::inspect::{PROPAGATION, place};
use super::settings::Settings;
use crate::config::Config;
use crate::error::{broker_error, not_ready, reason};
use requests::Requests;

pub(crate) struct Admin {
    client: Box<dyn Requests>,
    address: String,
    has_waited: Cell<bool>,
}

impl Admin {
    /// Must be called on a blocking thread of a tokio runtime.
    pub(crate) fn open(config: &Config) -> Result<Self, BrokerError> {
        let client: Box<dyn Requests> = match &config.oauth {
            #[cfg(feature = "oauth")]
            Some(tokens) => Box::new(direct::Direct::new(connection::Connector::new(config, tokens)?)),
            _ => Box::new(library::Library::open(config)?),
        };
        Ok(Self { client, address: config.bootstrap.clone(), has_waited: Cell::default() })
    }

    /// Creates the topics that do not exist yet.
    pub(super) fn create(&self, topics: &[NewTopic<'_>]) -> Result<(), BrokerError> {
        let failed = |topic: &str, error| broker_error(&self.address, &place(topic), "create a topic", error);
        let first = topics.first().map_or("", |topic| topic.name);
        let is_default = topics.iter().all(|topic| matches!(topic.replication, TopicReplication::Fixed(-1)));
        for refused in self.client.create_topics(topics).map_err(|error| failed(first, error))? {
            match refused {
                // Created concurrently by another process.
                (_, Code::TopicAlreadyExists) => {}
                (_, Code::InvalidReplicationFactor) if is_default => {
                    let reason = "fewer brokers are up than default.replication.factor; start the others";
                    return Err(not_ready(&self.address, reason.to_owned()));
                }
                (topic, code) => return Err(failed(&topic, KafkaError::AdminOp(code))),
            }
        }
        Ok(())
    }

    /// A missing topic is no error.
    pub(super) fn delete_topic(&self, topic: &str) -> Result<(), BrokerError> {
        match self.client.delete_topic(topic) {
            Ok(()) | Err(KafkaError::AdminOp(Code::UnknownTopicOrPartition)) => Ok(()),
            Err(error) => Err(self.not_deleted(&place(topic), "delete a topic", error)),
        }
    }

    /// Deletes a group with its offsets. Returns `false` if it remains because it has members. A missing group is no error.
    pub(super) fn delete_group(&self, group: &str) -> Result<bool, BrokerError> {
        match self.client.delete_group(group) {
            Ok(()) | Err(KafkaError::AdminOp(Code::GroupIdNotFound)) => Ok(true),
            Err(KafkaError::AdminOp(Code::NonEmptyGroup)) => Ok(false),
            Err(error) => Err(self.not_deleted(&format!("group {group}"), "delete a group", error)),
        }
    }

    fn not_deleted(&self, place: &str, action: &'static str, error: KafkaError) -> BrokerError {
        let mut error = broker_error(&self.address, place, action, error);
        if let BrokerError::Denied { reason, .. } = &mut error {
            *reason = format!("{reason}; allow this user Delete on {place}");
        }
        error
    }

    /// Deletes the records of a partition below an offset.
    pub(crate) fn delete_records(&self, topic: &str, partition: i32, below: i64) -> Result<(), BrokerError> {
        let deleted = self.client.delete_records(topic, partition, below);
        deleted.map_err(|error| broker_error(&self.address, &place(topic), "delete records", error))
    }

    /// A topic's settings, or why they cannot be read.
    pub(super) fn topic(&self, topic: &str) -> Result<Settings, String> {
        let describe = || self.describe(ResourceSpecifier::Topic(topic), "retention.ms");
        let settings = describe();
        // A new topic may not have reached the broker that responded, which rdkafka reports like any refusal.
        if settings.is_ok() || self.has_waited.replace(true) {
            return settings;
        }
        std::thread::sleep(PROPAGATION);
        describe()
    }

    /// A broker's settings, or why they cannot be read.
    pub(super) fn broker(&self, id: i32) -> Result<Settings, String> {
        self.describe(ResourceSpecifier::Broker(id), "offsets.retention.minutes")
    }

    /// Hosted services refuse the request with various codes, ignore it or close the connection. rdkafka also drops the error of a
    /// single resource, and returns no settings. So only a response with the `expected` setting counts.
    fn describe(&self, of: ResourceSpecifier<'_>, expected: &str) -> Result<Settings, String> {
        let settings = self.client.describe(of).map_err(|error| reason(&error))?;
        match settings.number(expected) {
            Some(_) => Ok(settings),
            None => Err(format!("the broker refused the request, or omitted {expected}")),
        }
    }
}
