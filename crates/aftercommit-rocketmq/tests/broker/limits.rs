//! The ways in which the broker itself removes messages: its delivery limit and its retention.

use std::sync::Arc;

use aftercommit_core::driver::chain;
use aftercommit_core::{Message, Redelivered};
use test_servers::services::rocketmq::NodeOptions;
use test_support::broker::until_up;
use test_support::losses::HeldRecorder;

use crate::support::{
    TIMEOUT, connect, consume, declared, findings, mqadmin, node, send, shared_url, take_one, until,
};

#[tokio::test(flavor = "multi_thread")]
async fn message_survives_more_restarts_than_the_delivery_limit_unchanged() {
    let (broker, subscription) = declared(&shared_url("")).await;
    for group in ["billing", "billing--retry"] {
        mqadmin(&format!("updateSubGroup -c DefaultCluster -g {}--{group} -r 2", subscription.source));
    }
    send(&*broker, &subscription, Message::new("x").with_id("evt-1").with_key("k")).await;
    let mut seen = Vec::new();
    for _ in 0..5 {
        let mut source = broker.source(&subscription).await.unwrap();
        let delivery = take_one(&mut source).await;
        assert_eq!(delivery.redelivered == Redelivered::Yes, !seen.is_empty());
        let Message { id, key, headers, native, origin, .. } = Message::clone(&delivery.message);
        seen.push((id, key, headers, native, origin));
        source.close().await.unwrap();
    }
    assert!(seen.iter().all(|it| *it == seen[0]), "{seen:#?}");
    assert!(!findings(&*broker, &subscription).await.contains("%DLQ%"));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_removed_by_the_delivery_limit_is_reported() {
    let (broker, subscription) = declared(&shared_url("accept_delivery_limit=true")).await;
    mqadmin(&format!("updateSubGroup -c DefaultCluster -g {}--billing -r 0", subscription.source));
    send(&*broker, &subscription, Message::new("x")).await;
    let mut source = broker.source(&subscription).await.unwrap();
    drop(take_one(&mut source).await);
    source.close().await.unwrap();

    let mut source = broker.source(&subscription).await.unwrap();
    let expected = format!("Warn topic %DLQ%{}--billing: the broker moved 1 messages", subscription.source);
    let reported =
        until("the finding", TIMEOUT, async || findings(&*broker, &subscription).await.contains(&expected));
    tokio::select! {
        () = reported => {}
        delivery = take_one(&mut source) => panic!("the limit was not applied: {delivery:?}"),
    }
    let is_named = |reason: Option<String>| reason.is_some_and(|reason| reason.contains("%DLQ%"));
    until("the health reason", TIMEOUT, async || is_named(source.health().reason())).await;
    let proxy_only = format!("{}?accept_start_position=true", shared_url("").split('?').next().unwrap());
    let other = connect(&proxy_only).await.source(&subscription).await.unwrap();
    assert!(is_named(other.health().reason()));
    mqadmin(&format!("deleteTopic -c DefaultCluster -t %DLQ%{}--billing", subscription.source));
    until_up(&source.health()).await;
}

/// The broker first deletes files one minute after its start.
#[tokio::test(flavor = "multi_thread")]
async fn messages_that_the_broker_deleted_unread_are_reported_once() {
    let hours: Vec<_> = (0..24).map(|hour| hour.to_string()).collect();
    let broker_config = format!(
        "fileReservedTime=0\ndeleteWhen={}\ncleanResourceInterval=500\nmappedFileSizeCommitLog=1048576",
        hours.join(";")
    );
    let node = node(NodeOptions { broker_config: &broker_config, ..NodeOptions::default() });
    let (broker, subscription) = declared(&format!("{}&queues=1", node.url())).await;
    // One message fills most of a file, and the last file is kept.
    for id in ["1", "2", "3"] {
        send(&*broker, &subscription, Message::new(vec![b'x'; 600_000]).with_id(id)).await;
    }
    let is_reported =
        async || findings(&*broker, &subscription).await.contains("deleted 2 messages before they were read");
    until("the finding", 2 * TIMEOUT, is_reported).await;
    broker.declare(&subscription).await.unwrap();
    let recorder = Arc::new(HeldRecorder::default());
    let open = || broker.source_with_recorder(&subscription, recorder.clone());
    let error = open().await.err().unwrap();
    assert!(error.is_retryable() && chain(&error).contains("check the consumer's database"), "{error}");

    recorder.release();
    assert_eq!(consume(&mut open().await.unwrap()).await.id.as_deref(), Some(&b"3"[..]));
    drop(open().await.unwrap());
    let losses = recorder.reported(0).await;
    assert_eq!(Vec::from_iter(losses.iter().map(|loss| loss.offsets.clone())), [0..2, 0..2]);
    assert!(losses[0].partition.starts_with(&format!("queue 0 of {} on ", subscription.source)));
    assert!(!findings(&*broker, &subscription).await.contains("before they were read"));
}
