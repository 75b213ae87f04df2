//! The admin client. Every call blocks, for a bounded time.

use std::time::Duration;

use aftercommit_core::BrokerError;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use tokio::runtime::Handle;
use tracing::debug;

use super::inspect::place;
use super::settings::Settings;
use crate::client::base;
use crate::client::context::ClientEvents;
use crate::config::Config;
use crate::error::{Kind, broker_error, config_error, kind};

pub(crate) struct Admin {
    client: AdminClient<ClientEvents>,
    address: String,
    timeout: Duration,
    runtime: Handle,
}

impl Admin {
    /// Must be called on a blocking thread of a tokio runtime.
    pub(crate) fn open(config: &Config) -> Result<Self, BrokerError> {
        let client = base(config)
            .create_with_context(ClientEvents::default())
            .map_err(|error| config_error(&error))?;
        Ok(Self {
            client,
            address: config.bootstrap.clone(),
            timeout: config.request_timeout,
            runtime: Handle::current(),
        })
    }

    fn options(&self) -> AdminOptions {
        AdminOptions::new().request_timeout(Some(self.timeout)).operation_timeout(Some(self.timeout))
    }

    /// Creates the topics that do not exist yet.
    pub(super) fn create(&self, topics: &[NewTopic<'_>]) -> Result<(), BrokerError> {
        let failed = |topic: &str, error| broker_error(&self.address, &place(topic), "create a topic", error);
        let first = topics.first().map_or("", |topic| topic.name);
        let created = self.runtime.block_on(self.client.create_topics(topics, &self.options()));
        for refused in created.map_err(|error| failed(first, error))?.into_iter().filter_map(Result::err) {
            match refused {
                // Created concurrently by another process.
                (_, Code::TopicAlreadyExists) => {}
                (topic, code) => return Err(failed(&topic, KafkaError::AdminOp(code))),
            }
        }
        Ok(())
    }

    /// Deletes the records of a partition below an offset.
    pub(crate) fn delete_records(&self, topic: &str, partition: i32, below: i64) -> Result<(), BrokerError> {
        let delete = || {
            let mut offsets = TopicPartitionList::new();
            offsets.add_partition_offset(topic, partition, Offset::Offset(below))?;
            let results = self.runtime.block_on(self.client.delete_records(&offsets, &self.options()))?;
            results.find_partition(topic, partition).ok_or(KafkaError::Canceled)?.error()
        };
        delete().map_err(|error| broker_error(&self.address, &place(topic), "delete records", error))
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
        let described = self.runtime.block_on(self.client.describe_configs([&of], &self.options()));
        let found = described.and_then(|all| all.into_iter().next().ok_or(KafkaError::Canceled));
        let code = match found {
            Ok(Ok(resource)) => return Ok(Some(Settings::new(resource))),
            Ok(Err(code)) | Err(KafkaError::AdminOp(code)) => code,
            Err(error) => return Err(broker_error(&self.address, place, "describe the settings", error)),
        };
        if kind(code) == Kind::Denied {
            debug!(place, %code, "no permission to describe these settings; skipping their checks");
            return Ok(None);
        }
        Err(broker_error(&self.address, place, "describe the settings", KafkaError::AdminOp(code)))
    }
}
