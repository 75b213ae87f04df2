//! The admin client. Every call blocks, for a bounded time.

#[cfg(feature = "oauth")]
mod connection;
#[cfg(feature = "oauth")]
mod direct;
mod library;
mod requests;

use aftercommit_core::BrokerError;
use rdkafka::admin::{NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use tracing::debug;

use super::inspect::place;
use super::settings::Settings;
use crate::config::Config;
use crate::error::{Kind, broker_error, kind, not_ready};
use requests::Requests;

pub(crate) struct Admin {
    client: Box<dyn Requests>,
    address: String,
}

impl Admin {
    /// Must be called on a blocking thread of a tokio runtime.
    pub(crate) fn open(config: &Config) -> Result<Self, BrokerError> {
        let client: Box<dyn Requests> = match &config.oauth {
            #[cfg(feature = "oauth")]
            Some(tokens) => Box::new(direct::Direct::new(connection::Connector::new(config, tokens)?)),
            _ => Box::new(library::Library::open(config)?),
        };
        Ok(Self { client, address: config.bootstrap.clone() })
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

    /// Deletes the records of a partition below an offset.
    pub(crate) fn delete_records(&self, topic: &str, partition: i32, below: i64) -> Result<(), BrokerError> {
        let deleted = self.client.delete_records(topic, partition, below);
        deleted.map_err(|error| broker_error(&self.address, &place(topic), "delete records", error))
    }

    /// A topic's settings, or `None` without the DescribeConfigs permission.
    pub(super) fn topic(&self, topic: &str) -> Result<Option<Settings>, BrokerError> {
        self.describe(ResourceSpecifier::Topic(topic), &place(topic))
    }

    /// A broker's settings, or `None` without the DescribeConfigs permission.
    pub(super) fn broker(&self, id: i32) -> Result<Option<Settings>, BrokerError> {
        self.describe(ResourceSpecifier::Broker(id), &format!("broker {id}"))
    }

    fn describe(&self, of: ResourceSpecifier<'_>, place: &str) -> Result<Option<Settings>, BrokerError> {
        match self.client.describe(of) {
            Ok(settings) => Ok(Some(settings)),
            Err(KafkaError::AdminOp(code)) if kind(code) == Kind::Denied => {
                debug!(place, %code, "no permission to describe these settings; skipping their checks");
                Ok(None)
            }
            Err(KafkaError::AdminOp(Code::UnknownTopicOrPartition)) => {
                Err(not_ready(&self.address, format!("{place} is not known to every broker yet")))
            }
            Err(error) => Err(broker_error(&self.address, place, "describe the settings", error)),
        }
    }
}
