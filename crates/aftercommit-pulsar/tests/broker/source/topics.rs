//! Topics that change while a source is consuming.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::{Broker as _, BrokerError, SettleError, Settled};
use aftercommit_pulsar::Pulsar;
use xtask::services::pulsar::Start;

use crate::support::{
    SUBSCRIPTION, SUBSCRIPTION_TYPES, Topic, ack, number, numbers, take, until, until_down, until_up,
};

#[tokio::test]
async fn source_resumes_in_a_new_generation_after_the_topic_is_unloaded() {
    for kind in SUBSCRIPTION_TYPES {
        let topic = Topic::new("unloaded", None).await;
        topic.publish(0..10).await;
        let mut source = topic.source_with(topic.config().with_subscription_type(kind), 20).await;
        let mut in_flight = take(&mut source, 10).await;
        assert_eq!(ack(in_flight.remove(0)).await.unwrap(), Settled::Confirmed);
        topic.operate(|operator, name| operator.unload(name)).await;
        // Every outstanding message is redelivered on the new subscription.
        let redelivered = take(&mut source, 9).await;
        assert!(in_flight.iter().all(aftercommit_core::Delivery::is_lost), "{kind:?}");
        assert_eq!(numbers(&redelivered), numbers(&in_flight));
        let error = ack(in_flight.remove(0)).await.unwrap_err();
        assert!(matches!(error, SettleError::Lost { .. }), "{error:?}");
        for delivery in redelivered {
            assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
        }
        topic.until_entries(0).await;
    }
}

#[tokio::test]
async fn opening_creates_no_missing_topic_or_subscription() {
    let topic = Topic::new("missing", None).await;
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    let refused = async || {
        let error = broker.source(&topic.subscription(10)).await.err().expect("opening should fail");
        assert!(matches!(error, BrokerError::Topology { .. }), "{error:?}");
    };
    topic.operate(|operator, name| operator.delete_subscription(name, SUBSCRIPTION)).await;
    refused().await;
    assert!(topic.operate(|operator, name| operator.subscriptions(name)).await.is_empty());
    topic.operate(|operator, name| operator.delete_topic(name)).await;
    refused().await;
    assert!(!exists(&topic).await);
}

async fn exists(topic: &Topic) -> bool {
    let topics = topic.operate(|operator, _| operator.topics("public/default")).await;
    topics.iter().any(|name| name.ends_with(&topic.name))
}

/// By default, the broker creates a topic when a consumer subscribes to it.
#[tokio::test]
async fn deleted_topic_stays_deleted_and_is_read_once_recreated() {
    let topic = Topic::new("deleted", None).await;
    topic.operate(allow_auto_creation).await;
    topic.publish(0..3).await;
    let mut source = topic.source(10).await;
    let mut in_flight = take(&mut source, 3).await;
    topic.operate(|operator, name| operator.delete_topic(name)).await;
    let health = source.health();
    until_down(&health).await;
    assert!(ack(in_flight.remove(0)).await.is_err());
    let is_reported = async || health.reason().is_some_and(|reason| reason.contains("does not exist"));
    until("health to report the missing topic", is_reported).await;
    // Allow for several attempts.
    tokio::time::timeout(Duration::from_secs(4), source.recv(1)).await.expect_err("expected no delivery");
    assert!(!exists(&topic).await);
    topic.create(None).await;
    until_up(&health).await;
    topic.publish(7..9).await;
    assert_eq!(numbers(&take(&mut source, 2).await), BTreeSet::from([7, 8]));
}

fn allow_auto_creation(operator: &xtask::services::pulsar::Operator, _: &str) -> xtask::Result<()> {
    let allowed = serde_json::json!({"allowAutoTopicCreation": true, "topicType": "non-partitioned"});
    operator.set_on_namespace("public/default", "autoTopicCreation", &allowed)
}

#[tokio::test]
async fn deleted_subscription_is_not_recreated() {
    let topic = Topic::new("unsubscribed", None).await;
    topic.publish(0..3).await;
    let mut source = topic.source(10).await;
    let _out = take(&mut source, 3).await;
    topic.operate(|operator, name| operator.delete_subscription(name, SUBSCRIPTION)).await;
    let health = source.health();
    until_down(&health).await;
    tokio::time::timeout(Duration::from_secs(4), source.recv(1)).await.expect_err("expected no delivery");
    assert!(topic.operate(|operator, name| operator.subscriptions(name)).await.is_empty());
    topic.operate(|operator, name| operator.create_subscription(name, SUBSCRIPTION, Start::Earliest)).await;
    until_up(&health).await;
    // It starts at the position that the operator chose.
    assert_eq!(take(&mut source, 3).await.iter().map(number).collect::<BTreeSet<_>>(), (0..3).collect());
}

#[tokio::test]
async fn added_partitions_are_read() {
    let topic = Topic::new("added", Some(1)).await;
    let config = topic.config().with_partitions_refresh(Duration::from_millis(200)).unwrap();
    let mut source = topic.source_with(config, 100).await;
    let health = source.health();
    topic.operate(|operator, name| operator.add_partitions(name, 4)).await;
    topic.publish(0..40).await;
    assert_eq!(numbers(&take(&mut source, 40).await), (0..40).collect());
    until_up(&health).await;
    source.close().await.unwrap();
}

#[tokio::test]
async fn source_resumes_on_a_topic_recreated_with_fewer_partitions() {
    let topic = Topic::new("remade", Some(3)).await;
    let config = topic.config().with_partitions_refresh(Duration::from_millis(200)).unwrap();
    let mut source = topic.source_with(config, 100).await;
    topic.operate(|operator, name| operator.delete_topic(name)).await;
    let health = source.health();
    until_down(&health).await;
    topic.create(Some(1)).await;
    until_up(&health).await;
    topic.publish(0..5).await;
    assert_eq!(numbers(&take(&mut source, 5).await), (0..5).collect());
}
