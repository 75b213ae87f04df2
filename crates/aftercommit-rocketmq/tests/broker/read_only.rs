//! Subscriptions that keep their failures in the database.

use std::time::Duration;

use aftercommit_core::{BrokerError, HeaderValue, Message};

use crate::support::{body, connect, consume, declared, findings, publish, send, shared_url, subscription};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_source_is_declared_and_unreadable_messages_are_delivered() {
    let (broker, at_broker) = (connect(&shared_url("")).await, subscription());
    let subscription = at_broker.clone().failures_in_database();
    broker.declare(&subscription).await.unwrap();
    let found = findings(&*broker, &subscription).await;
    assert!(found.lines().all(|line| line.starts_with("Warn broker")), "{found}");

    let mut unreadable = Message::new("not zlib");
    unreadable.native.set("decompressed", HeaderValue::Bool(false));
    send(&*broker, &subscription, unreadable).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let received = consume(&mut source).await;
    assert!(received.native.get("unreadable").and_then(HeaderValue::as_str).unwrap().contains("decompress"));
    assert!(source.health().is_up());
    assert_eq!(findings(&*broker, &at_broker).await.matches("it does not exist").count(), 2);
    assert!(matches!(broker.dead_letters(&subscription).await, Err(BrokerError::Topology { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_retry_topic_is_drained() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let retry = broker.again(&subscription, Message::new("waited"), Duration::from_secs(1)).unwrap();
    publish(&*broker, retry.destination, retry.message).await.unwrap();
    let mut source = broker.source(&subscription.failures_in_database()).await.unwrap();
    assert_eq!(body(&*consume(&mut source).await), "waited");
}
