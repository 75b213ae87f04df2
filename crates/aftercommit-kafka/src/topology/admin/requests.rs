use rdkafka::admin::{NewTopic, ResourceSpecifier};
use rdkafka::error::KafkaResult;
use rdkafka::types::RDKafkaErrorCode as Code;

use crate::topology::settings::Settings;

/// The administrative requests that this crate makes. The broker's refusal is `KafkaError::AdminOp`.
pub(super) trait Requests {
    /// Returns the topics that were not created, with the reasons.
    fn create_topics(&self, topics: &[NewTopic<'_>]) -> KafkaResult<Vec<(String, Code)>>;

    fn delete_topic(&self, topic: &str) -> KafkaResult<()>;

    fn delete_group(&self, group: &str) -> KafkaResult<()>;

    fn delete_records(&self, topic: &str, partition: i32, below: i64) -> KafkaResult<()>;

    fn describe(&self, of: ResourceSpecifier<'_>) -> KafkaResult<Settings>;
}
