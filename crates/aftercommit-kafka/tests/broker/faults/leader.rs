//! Partitions that cannot be fetched while the rest of the cluster works, on librdkafka's mock cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{Broker, Subscription};
use aftercommit_kafka::{Config, Start, connect};
use rdkafka::mocking::{MockCluster, MockCoordinator};
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey as Api, RDKafkaRespErr as Code};

use crate::logs;
use crate::support::{body, dead, publish_to, retries, take, until_down_with, until_up};

type Cluster = MockCluster<'static, DefaultProducerContext>;

const TOPIC: &str = "orders";

/// Broker 2 leads partition 1 of the topic; broker 1 has everything else.
async fn cluster(start: Start) -> (Cluster, Arc<dyn Broker>, Subscription) {
    let (cluster, subscription) =
        (MockCluster::new(2).unwrap(), Subscription::new("tester", TOPIC).unwrap().failures_at_broker());
    for topic in retries(&subscription).into_iter().chain([dead(&subscription)]) {
        cluster.create_topic(&topic, 2, 2).unwrap();
        cluster.partition_leader(&topic, 1, Some(1)).unwrap();
        cluster.partition_leader(&topic, 0, Some(1)).unwrap();
    }
    cluster.create_topic(TOPIC, 2, 2).unwrap();
    cluster.partition_leader(TOPIC, 0, Some(1)).unwrap();
    cluster.partition_leader(TOPIC, 1, Some(2)).unwrap();
    cluster.coordinator(MockCoordinator::Group(format!("{TOPIC}.tester")), 1).unwrap();
    let config = Config::new(&format!("kafka://{}", cluster.bootstrap_servers())).unwrap();
    let broker = connect(config.with_start(start)).await.unwrap();
    (cluster, broker, subscription)
}

async fn assert_health_follows(fail: impl FnOnce(&Cluster), reason: &str, restore: impl FnOnce(&Cluster)) {
    let (cluster, broker, subscription) = cluster(Start::Earliest).await;
    let source = broker.source(&subscription).await.unwrap();
    until_up(&source.health()).await;
    fail(&cluster);
    let since = Instant::now();
    until_down_with(&source.health(), &format!("partition 1 of {TOPIC} cannot be read: {reason}")).await;
    assert!(since.elapsed() < Duration::from_secs(30), "{:?}", since.elapsed());
    restore(&cluster);
    until_up(&source.health()).await;
    source.close().await.unwrap();
}

#[tokio::test]
async fn partition_without_a_leader_makes_the_source_unready() {
    let lead = |leader| move |cluster: &Cluster| cluster.partition_leader(TOPIC, 1, leader).unwrap();
    assert_health_follows(lead(None), "it has no leader", lead(Some(1))).await;
}

#[tokio::test]
async fn unresponsive_leader_makes_the_source_unready() {
    let delay = |seconds| {
        move |cluster: &Cluster| cluster.broker_round_trip_time(2, Duration::from_secs(seconds)).unwrap()
    };
    assert_health_follows(delay(600), "its leader is unreachable", delay(0)).await;
}

#[tokio::test]
async fn start_position_that_cannot_be_determined_is_not_guessed() {
    let (cluster, broker, subscription) = cluster(Start::Latest).await;
    publish_to(&*broker, TOPIC, 1, &["old"]).await;
    cluster.request_errors(Api::ListOffsets, &[Code::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 1000]);
    let mut source = broker.source(&subscription).await.unwrap();
    let health = source.health();
    until_down_with(&health, "failed to determine the start position").await;
    cluster.clear_request_errors(Api::ListOffsets);
    let publish = async {
        until_up(&health).await;
        publish_to(&*broker, TOPIC, 1, &["new"]).await;
    };
    let (deliveries, ()) = tokio::join!(take(&mut source, 1), publish);
    assert_eq!(body(&deliveries[0]), "new");
    source.close().await.unwrap();
}

/// librdkafka does not repeat a denied request for the committed offsets, and never starts those partitions.
#[tokio::test]
async fn partitions_assigned_while_access_is_denied_are_read_once_it_is_restored() {
    logs::capture();
    let (cluster, broker, subscription) = cluster(Start::Earliest).await;
    publish_to(&*broker, TOPIC, 1, &["waiting"]).await;
    cluster.request_errors(Api::OffsetFetch, &[Code::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED; 1000]);
    let mut source = broker.source(&subscription).await.unwrap();
    until_down_with(&source.health(), "Group authorization failed").await;
    logs::wait_for(&["not authorised to read", TOPIC]).await;
    cluster.clear_request_errors(Api::OffsetFetch);
    assert_eq!(body(&take(&mut source, 1).await[0]), "waiting");
    until_up(&source.health()).await;
    source.close().await.unwrap();
}
