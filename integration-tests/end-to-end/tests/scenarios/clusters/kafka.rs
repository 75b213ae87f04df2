use std::time::Duration;

use aftercommit_core::Destination;
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::metadata::{Metadata, MetadataTopic};
use test_servers::services::kafka;

use super::{Cluster, SOURCE};

fn metadata(cluster: &kafka::Cluster) -> KafkaResult<Metadata> {
    let client: BaseConsumer = ClientConfig::new().set("bootstrap.servers", cluster.bootstrap()).create()?;
    client.fetch_metadata(None, Duration::from_secs(20))
}

impl Cluster for kafka::Cluster {
    fn url(&self) -> String {
        format!("kafka://{}", self.bootstrap())
    }

    fn destination(&self) -> Destination {
        Destination::new(SOURCE)
    }

    fn create_source(&self) {
        let arguments = format!(
            "--bootstrap-server {} --create --topic {SOURCE} --partitions 6 --replication-factor 3 --config min.insync.replicas=2",
            self.bootstrap()
        );
        self.nodes()[0]
            .tool("org.apache.kafka.tools.TopicCommand", &arguments.split(' ').collect::<Vec<_>>())
            .unwrap();
    }

    fn leader(&self) -> usize {
        let metadata = metadata(self).unwrap();
        let source = metadata.topics().iter().find(|topic| topic.name() == SOURCE).unwrap();
        source.partitions()[0].leader().try_into().unwrap()
    }

    fn kill(&self, node: usize) {
        self.nodes()[node].kill().unwrap();
    }

    fn restart(&self, node: usize) {
        self.nodes()[node].start_again().unwrap();
    }

    fn replace_disk(&self, node: usize) {
        self.replace_disk(node).unwrap();
    }

    fn is_replicated(&self) -> Result<(), String> {
        let metadata = metadata(self).map_err(|error| error.to_string())?;
        let is_behind =
            |topic: &&MetadataTopic| topic.partitions().iter().any(|partition| partition.isr().len() < 3);
        let behind: Vec<_> = metadata.topics().iter().filter(is_behind).map(MetadataTopic::name).collect();
        if behind.is_empty() { Ok(()) } else { Err(format!("fewer than three in-sync replicas: {behind:?}")) }
    }
}
