//! Topics that have no subscription, or lose their last one.

use std::time::Duration;

use aftercommit_core::{Message, PublishError, Publisher, SourceState, Subscription};
use serde_json::json;
use test_servers::services::pulsar::Start;

use crate::shared::{Topic, broker, config, operate_on, publisher, send, unique};
use crate::support::{TIMEOUT, until};

async fn unsubscribed(partitions: Option<u32>) -> Topic {
    let name = unique("unsubscribed");
    operate_on(&name, move |operator, name| operator.create_topic(name, partitions)).await;
    Topic(name)
}

async fn is_routed(publisher: &dyn Publisher, topic: &Topic, partition: &str) -> bool {
    match send(publisher, topic.to().with_routing_key(partition), Message::new("x")).await {
        Ok(_) => true,
        Err(PublishError::Unroutable { .. }) => false,
        Err(error) => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn message_is_unroutable_unless_the_topic_has_a_subscription() {
    let topic = unsubscribed(None).await;
    let subscription = Subscription::new("tester", &topic.0).unwrap();
    let broker = broker(config().with_partitions_refresh(Duration::from_millis(300)).unwrap()).await;
    let publisher = broker.publisher().await.unwrap();
    assert!(!is_routed(&*publisher, &topic, "").await);
    assert_eq!(broker.source_state(&subscription).await.unwrap(), SourceState::Missing);

    broker.declare(&subscription).await.unwrap();
    assert!(is_routed(&*publisher, &topic, "").await);
    assert_eq!(broker.lag(&subscription).await.unwrap(), Some(1));

    let source = broker.source(&subscription).await.unwrap();
    assert!(broker.retire(&subscription).await.unwrap_err().is_retryable());
    source.close().await.unwrap();
    broker.retire(&subscription).await.unwrap();
    assert_eq!(broker.source_state(&subscription).await.unwrap(), SourceState::Missing);
    until("an unroutable message", TIMEOUT, async || !is_routed(&*publisher, &topic, "").await).await;
    topic.delete().await;
}

#[tokio::test]
async fn each_partition_needs_a_subscription_or_retention() {
    let topic = unsubscribed(Some(2)).await;
    let first = format!("{}-partition-0", topic.0);
    operate_on(&first, |operator, name| operator.create_subscription(name, "tester", Start::Earliest)).await;
    let publisher = publisher().await;
    assert!(is_routed(&*publisher, &topic, "0").await);
    assert!(!is_routed(&*publisher, &topic, "1").await);
    let assuming = broker(config().with_assume_retention(true)).await.publisher().await.unwrap();
    assert!(is_routed(&*assuming, &topic, "1").await);

    let retention = json!({"retentionTimeInMinutes": 60, "retentionSizeInMB": -1});
    operate_on(&topic.0, move |operator, name| operator.set_on_topic(name, "retention", &retention)).await;
    assert!(is_routed(&*publisher, &topic, "1").await);
    topic.delete().await;
}
