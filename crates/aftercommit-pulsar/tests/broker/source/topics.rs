//! Topics that change while a source is consuming.

use std::time::Duration;

use aftercommit_core::{SettleError, Settled};

use crate::support::{SUBSCRIPTION_TYPES, Topic, ack, numbers, take, until_down, until_up};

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
