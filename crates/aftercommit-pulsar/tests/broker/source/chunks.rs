//! Chunked messages.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::{Broker as _, Delivery, Outgoing, PublishError, Redelivery, Source};
use aftercommit_pulsar::{Pulsar, SubscriptionType};

use crate::raw::{abandon_first_of, publish_chunks};
use crate::support::{
    SUBSCRIPTION, SUBSCRIPTION_TYPES, TIMEOUT, Topic, ack, ack_all, number, take, take_one, until,
    until_down_with, until_up,
};

async fn source(topic: &Topic, kind: SubscriptionType) -> Box<dyn Source> {
    let config = topic.config().with_chunk_timeout(Duration::from_millis(500)).unwrap();
    topic.source_with(config.with_subscription_type(kind), 50).await
}

#[tokio::test]
async fn python_client_chunks_are_reassembled_and_redelivered_until_acked() {
    let topic = Topic::new("chunks", None).await;
    let script = "producers = [client.create_producer(topic, chunking_enabled=True, compression_type=codec)
    for codec in [pulsar.CompressionType.NONE] * 2 + [pulsar.CompressionType.ZSTD]]
for key, producer in zip('abc', producers):
    producer.send_async(f'{key}123456'.encode() * 800_000, lambda *_: None, partition_key=key)
for producer in producers: producer.flush()";
    topic.python(script).await;
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    let mut subscription = topic.subscription(50);
    // Smaller than a chunk, so the chunks wait in files.
    subscription.memory_budget = Some(1 << 20);
    let mut crashing = topic.source(50).await;
    let key_and_origin =
        |delivery: &Delivery| (delivery.message.key.clone().unwrap(), delivery.message.origin.clone());
    let mut origins: BTreeMap<_, _> = take(&mut crashing, 3).await.iter().map(key_and_origin).collect();
    assert_eq!(topic.entries().await, 5, "the compressed message fits into one entry");
    drop(crashing);
    let mut source = broker.source(&subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    while !origins.is_empty() {
        let delivery = take_one(&mut source).await;
        let (key, origin) = key_and_origin(&delivery);
        assert!(
            delivery.message.body.as_ref().unwrap()[..] == [&key[..], b"123456"].concat().repeat(800_000)
        );
        assert_eq!(origins.get(&key), Some(&origin));
        let copy = Outgoing::new(broker.dead_letter(&subscription), (*delivery.message).clone());
        let error = publisher.publish(copy).await.unwrap_err();
        assert!(
            matches!(&error, PublishError::TooLarge { reason, .. } if reason.contains("max_message_size"))
        );
        // The source resubscribes with fewer permits, which redelivers.
        if ack(delivery).await.is_ok() {
            origins.remove(&key);
        }
    }
    topic.until_entries(0).await;
}

#[tokio::test]
async fn interleaved_and_resent_chunks_are_acknowledged_with_their_message() {
    for kind in SUBSCRIPTION_TYPES {
        let topic = Topic::new("interleaved", None).await;
        let chunks = [("123", 0), ("45", 0), ("123", 1), ("123", 1), ("123", 2), ("45", 1), ("45", 1)];
        publish_chunks(&topic, &chunks).await;
        let mut source = source(&topic, kind).await;
        let (first, second) = (take_one(&mut source).await, take_one(&mut source).await);
        assert_eq!((number(&first), number(&second), topic.entries().await), (123, 45, 7), "{kind:?}");
        ack(first).await.unwrap();
        topic.until_entries(3).await;
        second.release(Redelivery::Now).await.unwrap();
        let redelivered = take_one(&mut source).await;
        assert_eq!(number(&redelivered), 45);
        ack(redelivered).await.unwrap();
        topic.until_entries(0).await;
    }
}

#[tokio::test]
async fn message_is_recovered_after_a_consumer_left_between_its_chunks() {
    for (received, kind) in
        [(1, SubscriptionType::Shared), (3, SubscriptionType::Shared), (3, SubscriptionType::Failover)]
    {
        let topic = Topic::new("abandoned", None).await;
        publish_chunks(&topic, &[("123", 0), ("123", 1), ("123", 2)]).await;
        abandon_first_of(&topic, received).await;
        let mut source = source(&topic, kind).await;
        let delivery = take_one(&mut source).await;
        assert_eq!(number(&delivery), 123);
        assert!(delivery.message.origin.position.as_ref().unwrap().ends_with(":0:-1"));
        ack(delivery).await.unwrap();
        topic.until_entries(0).await;
        let subscriptions = async || topic.operate(|operator, name| operator.subscriptions(name)).await;
        until("the reader to close", TIMEOUT, async || subscriptions().await == [SUBSCRIPTION]).await;
    }
}

#[tokio::test]
async fn message_is_delivered_when_its_key_moves_between_chunks() {
    let topic = Topic::new("moved", None).await;
    let bodies: Vec<_> = (10..22).map(|number| number.to_string()).collect();
    let chunks = |index| bodies.iter().map(|body| (body.as_str(), index)).collect::<Vec<_>>();
    let mut first = source(&topic, SubscriptionType::KeyShared).await;
    publish_chunks(&topic, &chunks(0)).await;
    let mut joined = source(&topic, SubscriptionType::KeyShared).await;
    publish_chunks(&topic, &chunks(1)).await;
    let mut missing: Vec<_> = (10..22).collect();
    while !missing.is_empty() {
        let delivery = tokio::select! {
            delivery = take_one(&mut first) => delivery,
            delivery = take_one(&mut joined) => delivery,
        };
        missing.retain(|missing| *missing != number(&delivery));
        ack(delivery).await.unwrap();
    }
    topic.until_entries(0).await;
}

#[tokio::test]
async fn orphaned_chunk_is_reported_until_it_is_completed_or_skipped() {
    for kind in [SubscriptionType::Shared, SubscriptionType::Failover] {
        let topic = Topic::new("orphans", None).await;
        publish_chunks(&topic, &[("12", 0), ("34", 1)]).await;
        topic.publish(0..3).await;
        let mut source = source(&topic, kind).await;
        let health = source.health();
        ack_all(take(&mut source, 3).await).await;
        until_down_with(&health, ":0 is incomplete").await;
        assert_eq!(topic.entries().await, 2);
        publish_chunks(&topic, &[("12", 1)]).await;
        let completed = take_one(&mut source).await;
        assert_eq!(number(&completed), 12);
        ack(completed).await.unwrap();
        until_down_with(&health, ":1 is incomplete").await;
        topic.operate(|operator, name| operator.skip(name, SUBSCRIPTION, 1)).await;
        until_up(&health).await;
        topic.until_entries(0).await;
    }
}
