//! Subscriptions that keep their failures in the database.

use aftercommit_core::{BrokerError, HeaderValue, Message};

use crate::support::{connect, consume, findings, send, shared_url, subscription};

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
