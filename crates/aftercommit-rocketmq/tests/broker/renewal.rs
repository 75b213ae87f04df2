//! Renewing the invisible time. The broker confirms requests with a wrong handle, so only a second consumer can tell.

use aftercommit_core::{Message, Settled};
use serde_json::json;
use test_servers::services::rocketmq::NodeOptions;

use crate::support::{ack, body, declared, node, send, shared_url, take, take_one};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Held {
    Batch,
    RedeliveredBatch,
    FifoBatch,
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_messages_are_not_redelivered_in_local_mode() {
    assert_no_case_is_redelivered(&shared_url("invisible_time=10000")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_messages_are_not_redelivered_in_cluster_mode() {
    let node = node(NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..NodeOptions::default() });
    assert_no_case_is_redelivered(&format!("{}&invisible_time=10000", node.url())).await;
}

async fn assert_no_case_is_redelivered(url: &str) {
    let cases = [Held::Batch, Held::RedeliveredBatch, Held::FifoBatch];
    futures_util::future::join_all(cases.map(|held| assert_not_redelivered(url, held))).await;
}

async fn assert_not_redelivered(url: &str, held: Held) {
    let is_fifo = held == Held::FifoBatch;
    let count = 5;
    let (broker, subscription) = declared(&format!("{url}&queues=1&fifo={is_fifo}")).await;
    let subscription = subscription.with_prefetch(count).unwrap();
    for number in 0..count {
        send(&*broker, &subscription, Message::new(number.to_string()).with_key("k")).await;
    }
    if held == Held::RedeliveredBatch {
        take(&mut broker.source(&subscription).await.unwrap(), count.into()).await;
        until_redelivered(url, 1).await;
    }
    let mut holder = broker.source(&subscription).await.unwrap();
    let deliveries = take(&mut holder, count.into()).await;

    let mut observer = broker.source(&subscription).await.unwrap();
    let holding = async {
        until_redelivered(url, 2).await;
        for delivery in deliveries {
            assert_eq!(ack(delivery).await, Settled::Confirmed, "{held:?}");
        }
        until_redelivered(url, 2).await;
    };
    tokio::select! {
        () = holding => {}
        delivery = take_one(&mut observer) => panic!("{held:?}: message {} was redelivered", body(&delivery.message)),
    }
}

/// Waits until the broker has redelivered an unsettled message of another topic this many times.
async fn until_redelivered(url: &str, times: usize) {
    let (broker, subscription) = declared(url).await;
    send(&*broker, &subscription, Message::new("x")).await;
    let mut source = broker.source(&subscription).await.unwrap();
    for _ in 0..=times {
        drop(take_one(&mut source).await);
    }
}
