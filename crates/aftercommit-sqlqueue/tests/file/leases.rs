use std::time::Duration;

use aftercommit_core::{Message, Redelivered, Redelivery, SettleError, Settled};
use test_support::until::{until, until_true};
use tokio::time::Instant;

use crate::support::{Fixture, TIMEOUT, VISIBILITY, ack, body, take_one, until_depth};

/// Holds a lease across several renewals. The timeout far exceeds any renewal delay on a busy machine.
#[tokio::test]
async fn lease_is_renewed_during_a_long_handler() {
    let visibility = Duration::from_secs(15);
    let fixture = Fixture::with(|config| config.with_visibility(visibility).unwrap()).await;
    fixture.send(&["long"]).await;
    let (mut source, mut other) = (fixture.source().await, fixture.source().await);
    let delivery = take_one(&mut source).await;
    let first = fixture.lease().await;
    let renewed = first + i64::try_from(visibility.as_millis()).unwrap() / 2;
    tokio::select! {
        () = until("the lease is renewed", TIMEOUT, async || fixture.lease().await >= renewed) => {}
        batch = other.recv(1) => panic!("unexpected delivery: {batch:?}"),
    }
    assert!(!delivery.is_lost());
    assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
    assert_eq!(fixture.total().await, 0);
}

/// As after a freeze: another source has claimed the message.
#[tokio::test]
async fn lease_taken_over_is_lost_and_settles_nothing() {
    let fixture = Fixture::new().await;
    fixture.send(&["1", "2"]).await;
    let mut source = fixture.source().await;
    let (one, two) = (take_one(&mut source).await, take_one(&mut source).await);
    fixture.execute("UPDATE aftercommit_queue_messages SET token = zeroblob(16)").await;
    // The table decides even before the source notices.
    assert!(matches!(ack(one).await, Err(SettleError::Lost { .. })));
    until_true("the next renewal detects the lost lease", TIMEOUT, || two.is_lost()).await;
    assert!(matches!(two.release(Redelivery::Now).await, Err(SettleError::Lost { .. })));
    assert_eq!(fixture.total().await, 2, "nothing should be settled");
}

#[tokio::test]
async fn dropped_delivery_is_redelivered_when_its_lease_expires() {
    let fixture = Fixture::new().await;
    fixture.send(&["dropped"]).await;
    let mut source = fixture.source().await;
    let start = Instant::now();
    drop(take_one(&mut source).await);
    let redelivered = take_one(&mut source).await;
    assert!(start.elapsed() >= VISIBILITY * 9 / 10, "redelivered after only {:?}", start.elapsed());
    assert_eq!(redelivered.redelivered, Redelivered::Yes);
    ack(redelivered).await.unwrap();
}

/// A dropped delivery occupies its prefetch slot exactly until its lease expires.
#[tokio::test]
async fn dropped_deliveries_do_not_use_up_the_prefetch() {
    let fixture = Fixture::new().await;
    fixture.send(&["1", "2"]).await;
    let small_prefetch = fixture.subscription.clone().with_prefetch(1).unwrap();
    let mut source = aftercommit_core::Broker::source(&fixture.queue, &small_prefetch).await.unwrap();
    for _ in 0..3 {
        assert_eq!(body(&take_one(&mut source).await), b"1");
    }
}

#[tokio::test]
async fn close_releases_unsettled_messages_and_keeps_delays() {
    let fixture = Fixture::with(|config| config.with_visibility(Duration::from_secs(3600)).unwrap()).await;
    fixture.send(&["waiting", "out"]).await;
    let mut source = fixture.source().await;
    let (waiting, unsettled) = (take_one(&mut source).await, take_one(&mut source).await);
    waiting.release(Redelivery::After(Duration::from_secs(3600))).await.unwrap();
    let depth = fixture.queue.depth("orders").await.unwrap();
    assert_eq!((depth.ready, depth.waiting, depth.unsettled), (0, 1, 1));
    source.close().await.unwrap();
    assert!(unsettled.is_lost());
    let depth = fixture.queue.depth("orders").await.unwrap();
    assert_eq!((depth.ready, depth.waiting, depth.unsettled), (1, 1, 0));
    let mut source = fixture.source().await;
    assert_eq!(body(&take_one(&mut source).await), b"out");
}

/// A crashed process's lease and a delay, both starting an hour in the future.
#[tokio::test]
async fn backward_clock_jump_does_not_extend_leases_or_delays() {
    let fixture = Fixture::new().await;
    fixture.send(&["leased", "delayed"]).await;
    let hour = 3_600_000;
    fixture
        .execute(&format!(
            "UPDATE aftercommit_queue_messages SET hidden_for = 900, \
             visible_at = unixepoch() * 1000 + {hour} + 900, \
             token = CASE position WHEN 1 THEN zeroblob(16) END"
        ))
        .await;
    let mut source = fixture.source().await;
    for expected in [b"leased".as_slice(), b"delayed"] {
        let delivery = take_one(&mut source).await;
        assert_eq!(body(&delivery), expected);
        ack(delivery).await.unwrap();
    }
}

/// Due messages return to their original order.
#[tokio::test]
async fn due_messages_are_delivered_in_publish_order() {
    let fixture = Fixture::new().await;
    fixture.send(&["1", "2", "3"]).await;
    let mut source = fixture.source().await;
    let first = take_one(&mut source).await;
    first.release(Redelivery::After(Duration::from_millis(50))).await.unwrap();
    until_depth(&fixture, |depth| depth.ready == 3).await;
    for expected in [b"1", b"2", b"3"] {
        let delivery = take_one(&mut source).await;
        assert_eq!(body(&delivery), expected);
        ack(delivery).await.unwrap();
    }
}

#[tokio::test]
async fn lease_does_not_rewrite_the_body_and_ack_deletes_it() {
    // No lease is renewed meanwhile, which would write as well.
    let fixture = Fixture::with(|config| config.with_visibility(Duration::from_secs(3600)).unwrap()).await;
    fixture.publish(Message::new(vec![7; 1 << 20])).await.unwrap();
    fixture.execute("PRAGMA wal_checkpoint(TRUNCATE)").await;
    let mut source = fixture.source().await;
    let delivery = take_one(&mut source).await;
    delivery.release(Redelivery::Now).await.unwrap();
    let delivery = take_one(&mut source).await;
    let log = fixture.folder.path().join("queue.db-wal").metadata().unwrap().len();
    assert!((1..200_000).contains(&log), "{log} bytes in the WAL");
    ack(delivery).await.unwrap();
    let left: i64 = sqlx::query_scalar("SELECT count(*) FROM aftercommit_queue_contents")
        .fetch_one(&mut fixture.external_connection().await)
        .await
        .unwrap();
    assert_eq!(left, 0);
}
