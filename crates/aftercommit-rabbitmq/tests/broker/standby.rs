//! An instance that waits behind a single active or exclusive consumer.

use std::time::Duration;

use aftercommit_core::{BrokerError, Redelivered, Severity};
use serde_json::json;
use tokio::time::timeout;

use crate::support::{Queue, TIMEOUT, ack, assert_no_delivery, plain_config, take, take_one, text};

/// Long enough for health probes to report a failure.
const THREE_PROBES: Duration = Duration::from_secs(13);

#[tokio::test]
async fn standby_takes_no_message_stays_ready_and_closes_without_a_timeout() {
    let run = async |kind: &str| {
        let config = plain_config().with_connect_timeout(TIMEOUT * 2).unwrap();
        let queue =
            Queue::existing(config, &json!({ "x-queue-type": kind, "x-single-active-consumer": true }), 1)
                .await;
        queue.publish(0..3).await;
        let mut active = queue.source().await;
        let first = take_one(&mut active).await;
        let mut standby = queue.source().await;
        assert!(timeout(THREE_PROBES, standby.recv(1)).await.is_err());
        assert_eq!([active.health().reason(), standby.health().reason()], [None, None]);
        queue.broker.diagnose(&queue.subscription).await.unwrap();
        queue.broker.lag(&queue.subscription).await.unwrap();
        timeout(TIMEOUT, standby.close()).await.expect("the standby waits for deliveries").unwrap();
        ack(first).await.unwrap();
        let second = take_one(&mut active).await;
        assert_eq!((text(&second).as_str(), second.redelivered), ("1", Redelivered::No), "{kind}");
    };
    tokio::join!(run("classic"), run("quorum"));
}

/// An ordered subscription to a queue that an operator declared without a single active consumer.
async fn ordered_on_plain(kind: &str) -> Queue {
    let mut queue = Queue::existing(plain_config(), &json!({ "x-queue-type": kind }), 3).await;
    queue.subscription = queue.subscription.clone().failures_in_database().ordered_by_key();
    queue.broker.declare(&queue.subscription).await.unwrap();
    queue
}

#[tokio::test]
async fn classic_queue_has_one_reader_whose_successor_continues_in_order() {
    let queue = ordered_on_plain("classic").await;
    let findings = queue.broker.check(&queue.subscription).await.unwrap();
    assert!(findings.iter().all(|it| it.severity != Severity::Refuse), "{findings:?}");
    queue.publish(0..6).await;
    let mut active = queue.source().await;
    let mut held = take(&mut active, 3).await;
    let mut standby = queue.source().await;
    let mut unordered = queue.broker.source(&queue.subscription.clone().unordered()).await.unwrap();
    tokio::join!(assert_no_delivery(&mut standby), assert_no_delivery(&mut unordered));
    assert_eq!([standby.health().reason(), unordered.health().reason()], [None, None]);
    timeout(TIMEOUT, unordered.close()).await.expect("the standby waits for the queue").unwrap();

    ack(held.remove(0)).await.unwrap();
    active.close().await.unwrap();
    for number in 1..6 {
        let delivery = take_one(&mut standby).await;
        assert_eq!(text(&delivery), number.to_string());
        ack(delivery).await.unwrap();
    }
}

#[tokio::test]
async fn quorum_queue_without_a_single_active_consumer_opens_only_unordered() {
    let queue = ordered_on_plain("quorum").await;
    let error = queue.broker.source(&queue.subscription).await.err().unwrap();
    assert!(matches!(error, BrokerError::Topology { .. }), "{error:?}");
    for choice in ["delete the queue", "Subscription::unordered()", "unordered = true"] {
        assert!(error.to_string().contains(choice), "{error}");
    }
    queue.broker.source(&queue.subscription.clone().unordered()).await.unwrap().close().await.unwrap();
}
