//! Administrative requests without rdkafka, whose admin client never asks for an OAuth token (up to 0.40 at least).
//!
//! Each request names the versions that can express it. Metadata needs version 4 to forbid creating the topic, and CreateTopics needs
//! it for the broker's default partitions and replicas.
//!
//! This module can be removed once that client refreshes tokens.

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteGroupsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::StrBytes;
use rdkafka::admin::{NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaErrorCode as Code;

use super::connection::{Connection, Connector, refusal};
use super::requests::Requests;
use crate::topology::settings::Settings;

/// The protocol's resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub(super) struct Direct(Connector);

impl Direct {
    pub(super) const fn new(connector: Connector) -> Self {
        Self(connector)
    }

    /// Connects to the broker that `choose` selects from the metadata of the cluster and of `topic`.
    fn connect(
        &self,
        topic: Option<&str>,
        choose: impl FnOnce(&MetadataResponse) -> Option<BrokerId>,
    ) -> KafkaResult<Connection> {
        let topics =
            topic.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(text(topic).into())));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        let metadata = self.0.bootstrap()?.send(&request, 4..=7)?;
        let chosen = choose(&metadata);
        let broker = metadata.brokers.iter().find(|broker| Some(broker.node_id) == chosen);
        let broker = broker.ok_or(KafkaError::Global(Code::BrokerNotAvailable))?;
        self.0.connect(&format!("{}:{}", broker.host, broker.port))
    }
}

impl Requests for Direct {
    fn create_topics(&self, topics: &[NewTopic<'_>]) -> KafkaResult<Vec<(String, Code)>> {
        let creatable = topics.iter().map(|topic| {
            let configs = topic.config.iter().map(|(name, value)| {
                CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
            });
            let factor = match topic.replication {
                TopicReplication::Fixed(factor) => i16::try_from(factor).unwrap_or(i16::MAX),
                TopicReplication::Variable(_) => -1,
            };
            CreatableTopic::default()
                .with_name(text(topic.name).into())
                .with_num_partitions(topic.num_partitions)
                .with_replication_factor(factor)
                .with_configs(configs.collect())
        });
        let request = CreateTopicsRequest::default()
            .with_topics(creatable.collect())
            .with_timeout_ms(self.0.timeout_ms());
        let uses_defaults =
            request.topics.iter().any(|it| it.num_partitions < 0 || it.replication_factor < 0);
        let versions = if uses_defaults { 4..=4 } else { 2..=4 };
        let response =
            self.connect(None, |metadata| Some(metadata.controller_id))?.send(&request, versions)?;
        Ok(response
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.to_string(), refusal(topic.error_code)?)))
            .collect())
    }

    fn delete_topic(&self, topic: &str) -> KafkaResult<()> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![text(topic).into()])
            .with_timeout_ms(self.0.timeout_ms());
        let response = self.connect(None, |metadata| Some(metadata.controller_id))?.send(&request, 1..=3)?;
        accepted(response.responses.first().ok_or(KafkaError::Canceled)?.error_code)
    }

    fn delete_group(&self, group: &str) -> KafkaResult<()> {
        let lookup = FindCoordinatorRequest::default().with_key(text(group));
        let coordinator = self.0.bootstrap()?.send(&lookup, 0..=2)?;
        accepted(coordinator.error_code)?;
        let mut connection = self.0.connect(&format!("{}:{}", coordinator.host, coordinator.port))?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]);
        let response = connection.send(&request, 0..=1)?;
        accepted(response.results.first().ok_or(KafkaError::Canceled)?.error_code)
    }

    fn delete_records(&self, topic: &str, partition: i32, below: i64) -> KafkaResult<()> {
        let leader = |metadata: &MetadataResponse| {
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.find(|found| found.partition_index == partition).map(|found| found.leader_id)
        };
        let records = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(below);
        let records =
            DeleteRecordsTopic::default().with_name(text(topic).into()).with_partitions(vec![records]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![records]).with_timeout_ms(self.0.timeout_ms());
        let response = self.connect(Some(topic), leader)?.send(&request, 0..=1)?;
        let result =
            response.topics.iter().flat_map(|topic| &topic.partitions).next().ok_or(KafkaError::Canceled)?;
        accepted(result.error_code)
    }

    fn describe(&self, of: ResourceSpecifier<'_>) -> KafkaResult<Settings> {
        let (kind, name, mut connection) = match of {
            ResourceSpecifier::Topic(topic) => (TOPIC, text(topic), self.0.bootstrap()?),
            ResourceSpecifier::Broker(id) => {
                (BROKER, id.to_string().into(), self.connect(None, |_| Some(id.into()))?)
            }
            ResourceSpecifier::Group(_) => return Err(KafkaError::AdminOp(Code::NotImplemented)),
        };
        let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(name);
        let request =
            DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(None)]);
        let result = connection.send(&request, 1..=2)?.results.pop().ok_or(KafkaError::Canceled)?;
        accepted(result.error_code)?;
        let entries = result.configs.iter();
        Ok(Settings::new(
            entries.map(|entry| (entry.name.to_string(), entry.value.as_ref().map(StrBytes::to_string))),
        ))
    }
}

fn accepted(code: i16) -> KafkaResult<()> {
    refusal(code).map_or(Ok(()), |code| Err(KafkaError::AdminOp(code)))
}

fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}
