//! Sources that end, freeze or fall behind.

use std::time::Duration;

use aftercommit_core::{Broker as _, Redelivered, SettleError};
use test_support::broker::{TIMEOUT, ack, take};
use test_support::until::until;

use super::super::shared_sandbox;
use super::{connect_to, consume, count, declared, number, orders, publish};

async fn expect_no_delivery(source: &mut Box<dyn aftercommit_core::Source>) {
    let early = tokio::time::timeout(Duration::from_millis(1200), source.recv(1)).await;
    assert!(early.is_err(), "a message overtook a lease");
}

#[tokio::test(flavor = "multi_thread")]
async fn source_continues_at_once_after_another_has_ended() {
    for subscription in [orders(), orders().unordered()] {
        let subscription = subscription.with_prefetch(3).unwrap();
        let sandbox = shared_sandbox().await;
        let queue = declared(&sandbox, "visibility=3600").await;
        let publisher = queue.publisher().await.unwrap();
        publish(&*publisher, 0..3).await;
        let mut first = queue.source(&subscription).await.unwrap();
        let _held = take(&mut first, 3).await;
        let mut second = connect_to(&sandbox, "").await.source(&subscription).await.unwrap();
        expect_no_delivery(&mut second).await;

        drop(first);
        for (expected, delivery) in (0..).zip(take(&mut second, 3).await) {
            assert_eq!((number(&delivery), delivery.redelivered), (expected, Redelivered::Yes));
            ack(delivery).await.unwrap();
        }
        publish(&*publisher, 3..4).await;
        assert_eq!(take(&mut second, 1).await[0].redelivered, Redelivered::No);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_owner_loses_all_its_messages_when_its_lease_expires() {
    let sandbox = shared_sandbox().await;
    // The first source does not renew its lease during the test.
    let queue = declared(&sandbox, "visibility=3600").await;
    publish(&*queue.publisher().await.unwrap(), 0..5).await;
    let mut first = queue.source(&orders()).await.unwrap();
    let held = take(&mut first, 3).await;
    let mut second = connect_to(&sandbox, "").await.source(&orders()).await.unwrap();
    sandbox.execute("UPDATE {s}.aftercommit_queue_queues SET owned_until = now()").await.unwrap();
    assert_eq!(consume(&mut second, 1).await, [0]);
    for delivery in held {
        assert!(matches!(ack(delivery).await, Err(SettleError::Lost { .. })));
    }
    assert_eq!(consume(&mut second, 4).await, [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_owner_keeps_its_queue_without_writing_its_messages() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "visibility=6").await;
    publish(&*queue.publisher().await.unwrap(), 0..3).await;
    let mut first = queue.source(&orders()).await.unwrap();
    let held = take(&mut first, 2).await;
    let end = "SELECT extract(epoch FROM owned_until)::bigint FROM {s}.aftercommit_queue_queues";
    let first_end = count(&sandbox, end).await;
    let mut second = connect_to(&sandbox, "").await.source(&orders()).await.unwrap();
    tokio::select! {
        _ = second.recv(1) => panic!("a slow source lost its queue"),
        () = until("a whole lease has passed", TIMEOUT, || async { count(&sandbox, end).await > first_end + 6 }) => {}
    }
    let versions =
        "SELECT count(*) FROM {s}.aftercommit_queue_messages WHERE deliveries > 0 OR token IS NOT NULL";
    assert_eq!(count(&sandbox, versions).await, 0);
    for delivery in held {
        ack(delivery).await.unwrap();
    }
    // An owner that has no message leaves the queue to the others.
    assert_eq!(consume(&mut second, 1).await, [2]);
}

/// As during a deploy that changes the subscription.
#[tokio::test(flavor = "multi_thread")]
async fn ordered_and_unordered_sources_wait_for_each_other() {
    for [before, after] in [[orders(), orders().unordered()], [orders().unordered(), orders()]] {
        let sandbox = shared_sandbox().await;
        let queue = declared(&sandbox, "").await;
        publish(&*queue.publisher().await.unwrap(), 0..3).await;
        let mut first = queue.source(&before).await.unwrap();
        let _held = take(&mut first, 1).await;
        let mut second = queue.source(&after).await.unwrap();
        expect_no_delivery(&mut second).await;
        first.close().await.unwrap();
        assert_eq!(consume(&mut second, 3).await, [0, 1, 2]);
    }
}
