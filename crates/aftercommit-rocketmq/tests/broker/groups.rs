//! Consumer groups on added brokers and MIXED topics, and the messages that a group does not read.

use aftercommit_core::{Message, Order};
use serde_json::json;
use test_servers::services::rocketmq::NodeOptions;
use test_support::broker::until_up;

use crate::support::{
    TIMEOUT, body, connect, consume, declared, findings, mqadmin, node, send, shared_url, subscription,
    take_one, until,
};

#[tokio::test(flavor = "multi_thread")]
async fn mixed_topic_preserves_the_order_of_a_key() {
    let node = node(NodeOptions { broker_config: "enableMixedMessageType=true", ..NodeOptions::default() });
    let (broker, subscription) = (connect(&format!("{}&fifo=true", node.url())).await, subscription());
    let create = format!("updateTopic -c DefaultCluster -t {} -a +message.type=MIXED", subscription.source);
    node.operator().mqadmin(&create).unwrap();
    broker.declare(&subscription).await.unwrap();
    for number in 0..20 {
        send(&*broker, &subscription, Message::new(number.to_string()).with_key("k")).await;
    }
    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(source.capabilities().order, Order::PerKey);
    for number in 0..20 {
        assert_eq!(body(&*consume(&mut source).await), number.to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_source_reads_an_added_broker_in_order_from_the_start() {
    let first = node(NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..NodeOptions::default() });
    let (broker, subscription) = declared(&format!("{}&fifo=true", first.url())).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let broker_config = "brokerName=broker-b\ninitPopOffsetByCheckMsgInMem=false";
    let second =
        node(NodeOptions { broker_config, joins: Some(first.name_server_port()), ..NodeOptions::default() });
    let extend =
        format!("updateTopic -c DefaultCluster -t {} -r 4 -w 4 -a +message.type=FIFO", subscription.source);
    first.operator().mqadmin(&extend).unwrap();
    // A proxy in local mode stores messages in its own broker.
    let producer = connect(&format!("rocketmq://127.0.0.1:{}", second.port())).await;
    for number in 0..5 {
        send(&*producer, &subscription, Message::new(number.to_string()).with_key("k")).await;
    }
    for number in 0..5 {
        assert_eq!(body(&*consume(&mut source).await), number.to_string());
    }
    let found = findings(&*broker, &subscription).await;
    assert!(!found.contains("consumer group"), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn orderly_group_with_unread_redeliveries_is_refused_until_fixed() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let (topic, group) = (&subscription.source, format!("{}--billing", subscription.source));
    send(&*broker, &subscription, Message::new("released")).await;
    let mut source = broker.source(&subscription).await.unwrap();
    drop(take_one(&mut source).await);
    source.close().await.unwrap();
    let health_source = broker.source(&subscription).await.unwrap();
    mqadmin(&format!("updateSubGroup -c DefaultCluster -g {group} -o true -r 1000"));

    let expected = format!("%RETRY%{group}_{topic}");
    let is_named = async || health_source.health().reason().is_some_and(|reason| reason.contains(&expected));
    until("the health reason", TIMEOUT, is_named).await;
    let refusal =
        broker.source(&subscription).await.err().expect("subscribing should be refused").to_string();
    assert!(refusal.contains(&expected), "{refusal}");
    connect(&shared_url("accept_unread_messages=true")).await.source(&subscription).await.unwrap();

    let commands: Vec<_> = refusal.split('`').filter_map(|part| part.strip_prefix("mqadmin ")).collect();
    mqadmin(commands[0]);
    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(body(&*consume(&mut source).await), "released");
    source.close().await.unwrap();
    mqadmin(commands[1]);
    until("a start", TIMEOUT, async || broker.source(&subscription).await.is_ok()).await;
    until_up(&health_source.health()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_of_a_classic_consumer_are_named_and_do_not_stop_consumption() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let held = format!("%RETRY%{}--billing", subscription.source);
    mqadmin(&format!("updateTopic -c DefaultCluster -t {held} -r 1 -w 1"));
    mqadmin(&format!("sendMessage -t {held} -p old"));
    until("the finding", TIMEOUT, async || findings(&*broker, &subscription).await.contains(&held)).await;
    let mut source = broker.source(&subscription).await.unwrap();
    send(&*broker, &subscription, Message::new("new")).await;
    assert_eq!(body(&*consume(&mut source).await), "new");
    assert!(source.health().reason().unwrap().contains(&held));
}

#[tokio::test(flavor = "multi_thread")]
async fn write_only_queues_are_named_in_health() {
    let (broker, subscription) = (connect(&shared_url("")).await, subscription());
    mqadmin(&format!("updateTopic -c DefaultCluster -t {} -r 2 -w 4", subscription.source));
    broker.declare(&subscription).await.unwrap();
    let source = broker.source(&subscription).await.unwrap();
    assert!(source.health().reason().unwrap().contains("write-only queues"));
}
