//! Administrative requests through rdkafka.

use aftercommit_core::BrokerError;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use tokio::runtime::Handle;

use super::requests::Requests;
use crate::client::base;
use crate::client::context::ClientEvents;
use crate::config::Config;
use crate::error::config_error;
use crate::topology::settings::Settings;

pub(super) struct Library {
    client: AdminClient<ClientEvents>,
    options: AdminOptions,
    runtime: Handle,
}

impl Library {
    pub(super) fn open(config: &Config) -> Result<Self, BrokerError> {
        let client = base(config)
            .create_with_context(ClientEvents::default())
            .map_err(|error| config_error(&error))?;
        let timeout = Some(config.request_timeout);
        let options = AdminOptions::new().request_timeout(timeout).operation_timeout(timeout);
        Ok(Self { client, options, runtime: Handle::current() })
    }
}

impl Requests for Library {
    fn create_topics(&self, topics: &[NewTopic<'_>]) -> KafkaResult<Vec<(String, Code)>> {
        let results = self.runtime.block_on(self.client.create_topics(topics, &self.options))?;
        Ok(results.into_iter().filter_map(Result::err).collect())
    }

    fn delete_topic(&self, topic: &str) -> KafkaResult<()> {
        only_result(self.runtime.block_on(self.client.delete_topics(&[topic], &self.options))?)
    }

    fn delete_group(&self, group: &str) -> KafkaResult<()> {
        only_result(self.runtime.block_on(self.client.delete_groups(&[group], &self.options))?)
    }

    fn delete_records(&self, topic: &str, partition: i32, below: i64) -> KafkaResult<()> {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, partition, Offset::Offset(below))?;
        let results = self.runtime.block_on(self.client.delete_records(&offsets, &self.options))?;
        results.find_partition(topic, partition).ok_or(KafkaError::Canceled)?.error()
    }

    fn describe(&self, of: ResourceSpecifier<'_>) -> KafkaResult<Settings> {
        let results = self.runtime.block_on(self.client.describe_configs([&of], &self.options))?;
        let resource =
            results.into_iter().next().ok_or(KafkaError::Canceled)?.map_err(KafkaError::AdminOp)?;
        Ok(Settings::new(resource.entries.into_iter().map(|entry| (entry.name, entry.value))))
    }
}

fn only_result(mut results: Vec<Result<String, (String, Code)>>) -> KafkaResult<()> {
    let result = results.pop().ok_or(KafkaError::Canceled)?;
    result.map(drop).map_err(|(_, code)| KafkaError::AdminOp(code))
}
