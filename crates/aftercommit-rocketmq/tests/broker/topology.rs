//! Declaring without a name server, the startup check, tags and FIFO groups.

use std::time::Duration;

use aftercommit_core::{Backlog, BrokerError, Destination, Message, Order, PublishError};
use test_servers::services::rocketmq::NodeOptions;
use test_support::rocketmq::classic::send_batch;
use tokio::time::timeout;

use crate::support::{
    TIMEOUT, body, connect, consume, declared, findings, mqadmin, node, publish, send, shared_url,
    subscription, take_one, until,
};

/// The broker starts a new group at its newest message, as it does once the first has left the page cache.
#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_suffice_without_a_name_server_and_skip_no_message() {
    let broker_config = "autoCreateSubscriptionGroup=false\ninitPopOffsetByCheckMsgInMem=false";
    let node = node(NodeOptions { broker_config, ..NodeOptions::default() });
    let (broker, subscription) =
        (connect(&format!("rocketmq://127.0.0.1:{}", node.port())).await, subscription());
    let error = broker.declare(&subscription).await.unwrap_err();
    assert!(matches!(error, BrokerError::Topology { .. }), "{error}");
    let text = error.to_string();
    let commands: Vec<_> = text.split('`').filter_map(|part| part.strip_prefix("mqadmin ")).collect();
    assert_eq!(commands.len(), 6, "{text}");
    commands.iter().for_each(|command| node.operator().mqadmin(command).unwrap());
    until("the proxy finds the topics", TIMEOUT, async || broker.declare(&subscription).await.is_ok()).await;
    let found = findings(&*broker, &subscription).await;
    assert!(found.starts_with("Warn cluster") && found.lines().count() == 1, "{found}");

    send_batch(&node.url(), &subscription.source, 0, true, &[("1", &[]), ("2", &[])]).await;
    let mut subscription = subscription;
    subscription.is_new_consumer = true;
    let refusal =
        broker.source(&subscription).await.err().expect("subscribing should be refused").to_string();
    assert!(refusal.contains("nameserver=") && refusal.contains("accept_start_position=true"), "{refusal}");
    let command = refusal.split('`').find_map(|part| part.strip_prefix("mqadmin ")).unwrap();
    let name_server = format!("127.0.0.1:{}", node.name_server_port());
    node.operator().mqadmin(&command.replace("$NAMESRV_ADDR", &name_server)).unwrap();
    let broker = connect(&format!("rocketmq://127.0.0.1:{}?accept_start_position=true", node.port())).await;
    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(body(&*consume(&mut source).await), "1");
    source.close().await.unwrap();
    for text in ["1", "2", "3"] {
        publish(&*broker, broker.dead_letter(&subscription), Message::new(text)).await.unwrap();
    }
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    for text in ["1", "2", "3"] {
        assert_eq!(body(&*consume(&mut dead_letters).await), text);
    }
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Unknown, "another reader cannot be ruled out");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_group_starts_at_the_oldest_message() {
    let node =
        node(NodeOptions { broker_config: "initPopOffsetByCheckMsgInMem=false", ..NodeOptions::default() });
    let (broker, first) = declared(&format!("{}&queues=1", node.url())).await;
    for text in ["1", "2", "3"] {
        send(&*broker, &first, Message::new(text)).await;
    }
    let second = aftercommit_core::Subscription::new("shipping", &first.source).unwrap().failures_at_broker();
    broker.declare(&second).await.unwrap();
    assert_eq!(body(&*consume(&mut broker.source(&second).await.unwrap()).await), "1");

    // The same holds in a queue that is added while the source is open.
    let (broker, extended) = declared(&node.url()).await;
    let mut source = broker.source(&extended).await.unwrap();
    node.operator()
        .mqadmin(&format!("updateTopic -c DefaultCluster -t {} -r 8 -w 8", extended.source))
        .unwrap();
    send_batch(&node.url(), &extended.source, 7, true, &[("1", &[]), ("2", &[])]).await;
    assert_eq!(body(&*consume(&mut source).await), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn default_durability_and_retention_are_warnings() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let found = findings(&*broker, &subscription).await;
    assert!(found.lines().all(|line| line.starts_with("Warn broker broker-a")), "{found}");
    assert!(found.contains("flushDiskType=SYNC_FLUSH") && found.contains("after 72 h"), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_publish_reports_its_reason() {
    let (broker, fifo) = declared(&shared_url("fifo=true")).await;
    let keyed = || Message::new("x").with_key("k");
    let mut delayed = keyed();
    delayed.native.set("delivery_timestamp", 1_i64);
    let mut large = keyed();
    large.headers.set("note", "x".repeat(17 << 10));
    let to = Destination::new(&fifo.source);
    for (to, message, expected, is_retryable) in [
        (Destination::new("never-created"), keyed(), "mqadmin updateTopic", true),
        (Destination::new("a/b"), keyed(), "letters, digits", false),
        (to.clone(), delayed, "message.type is FIFO", false),
        (to.clone().with_routing_key("a|b"), keyed(), "tag cannot contain", false),
        (to, large, "is too large", false),
    ] {
        let error = publish(&*broker, to, message).await.unwrap_err();
        assert!(!matches!(error, PublishError::Unknown { .. }), "{error}");
        assert!(error.to_string().contains(expected) && error.is_retryable() == is_retryable, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_filter_applies_to_the_source_but_not_to_retries() {
    let (broker, subscription) = declared(&shared_url("queues=1&tags=created||paid")).await;
    for tag in ["created", "viewed", "", "paid"] {
        publish(&*broker, Destination::new(&subscription.source).with_routing_key(tag), Message::new("x"))
            .await
            .unwrap();
    }
    let mut source = broker.source(&subscription).await.unwrap();
    for tag in ["created", "paid"] {
        assert_eq!(consume(&mut source).await.origin.routing_key.as_deref(), Some(tag));
    }
    let replay = broker.again(&subscription, Message::new("replayed"), Duration::ZERO).unwrap();
    publish(&*broker, replay.destination, replay.message).await.unwrap();
    assert_eq!(body(&*consume(&mut source).await), "replayed");
}

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_fifo_message_blocks_its_key_even_after_a_crash() {
    let (broker, subscription) = declared(&shared_url("fifo=true&invisible_time=10000")).await;
    for text in ["1", "2", "3"] {
        send(&*broker, &subscription, Message::new(text).with_key("k")).await;
    }
    let mut crashing = broker.source(&subscription).await.unwrap();
    let mut other = broker.source(&subscription).await.unwrap();
    assert_eq!(other.capabilities().order, Order::PerKey);
    let held = take_one(&mut crashing).await;
    assert!(
        timeout(Duration::from_secs(13), other.recv(1)).await.is_err(),
        "the renewed message did not block its key"
    );
    drop((crashing, held));
    for text in ["1", "2", "3"] {
        assert_eq!(body(&*consume(&mut other).await), text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orderly_group_with_a_delivery_limit_is_refused_until_fixed() {
    let (broker, subscription) = declared(&shared_url("fifo=true")).await;
    mqadmin(&format!("updateSubGroup -c DefaultCluster -g {}--billing -o true -r 16", subscription.source));
    let found = findings(&*broker, &subscription).await;
    let refusal = found.lines().find(|line| line.starts_with("Refuse")).expect(&found);
    assert!(
        refusal.contains("retryMaxTimes=16") && refusal.contains("accept_delivery_limit=true"),
        "{refusal}"
    );
    mqadmin(refusal.split('`').nth(1).unwrap().strip_prefix("mqadmin ").unwrap());
    assert!(!findings(&*broker, &subscription).await.contains("Refuse"));
}
