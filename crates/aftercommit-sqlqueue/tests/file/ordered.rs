//! Ordered subscriptions: no message overtakes one that is leased elsewhere.

use std::time::Duration;

use aftercommit_core::{Broker, Delivery, Redelivery, Source};
use test_support::broker::ack_each;
use tokio::time::timeout;

use crate::support::{Fixture, ack, body, take_one};

const HOUR: Duration = Duration::from_hours(1);

/// Three messages and two ordered sources.
async fn setup(visibility: Duration) -> (Fixture, Box<dyn Source>, Box<dyn Source>) {
    let mut fixture = Fixture::with(|config| config.with_visibility(visibility).unwrap()).await;
    fixture.subscription = fixture.subscription.failures_in_database().ordered();
    fixture.send(&["1", "2", "3"]).await;
    let (first, second) = (fixture.source().await, fixture.source().await);
    (fixture, first, second)
}

async fn expire(fixture: &Fixture, position: u8) {
    let sql = format!("UPDATE aftercommit_queue_messages SET visible_at = 1 WHERE position = {position}");
    fixture.execute(&sql).await;
}

async fn assert_waits(source: &mut Box<dyn Source>) {
    let received = timeout(Duration::from_millis(200), source.recv(1)).await;
    assert!(received.is_err(), "unexpected delivery: {received:?}");
}

/// Receives one message for each character of `bodies`.
async fn receive<const N: usize>(source: &mut Box<dyn Source>, bodies: &[u8; N]) -> [Delivery; N] {
    let mut deliveries = Vec::new();
    for expected in bodies {
        let delivery = take_one(source).await;
        assert_eq!(body(&delivery), [*expected]);
        deliveries.push(delivery);
    }
    deliveries.try_into().unwrap()
}

#[tokio::test]
async fn successor_waits_for_every_lease_of_a_killed_source() {
    let (fixture, mut killed, mut successor) = setup(HOUR).await;
    let _held = receive(&mut killed, b"12").await;
    drop(killed);
    assert_waits(&mut successor).await;
    expire(&fixture, 2).await;
    assert_waits(&mut successor).await;
    expire(&fixture, 1).await;
    let _held = receive(&mut successor, b"123").await;
}

#[tokio::test]
async fn successor_starts_when_a_graceful_shutdown_ends() {
    let (_fixture, mut stopping, mut successor) = setup(HOUR).await;
    let [_running, queued] = receive(&mut stopping, b"12").await;
    queued.release(Redelivery::Now).await.unwrap();
    assert_waits(&mut successor).await;
    stopping.close().await.unwrap();
    let _held = receive(&mut successor, b"123").await;
}

/// Otherwise its consumer would skip the lost first delivery and handle the second.
#[tokio::test]
async fn frozen_source_keeps_all_leases_while_one_is_valid() {
    let (fixture, mut frozen, mut other) = setup(HOUR).await;
    let held = receive(&mut frozen, b"12").await;
    expire(&fixture, 1).await;
    assert_waits(&mut other).await;
    other.close().await.unwrap();
    assert_waits(&mut frozen).await;
    ack_each(held).await;
    let _held = receive(&mut frozen, b"3").await;
}

#[tokio::test]
async fn frozen_source_waits_for_the_successor_that_has_its_messages() {
    let (fixture, mut frozen, mut successor) = setup(HOUR).await;
    let _stale = receive(&mut frozen, b"1").await;
    expire(&fixture, 1).await;
    let [taken] = receive(&mut successor, b"1").await;
    assert_waits(&mut frozen).await;
    ack(taken).await.unwrap();
    let _held = receive(&mut frozen, b"23").await;
}

#[tokio::test]
async fn frozen_source_loses_all_deliveries_before_it_receives_one_again() {
    let (fixture, mut frozen, _) = setup(Duration::from_secs(3)).await;
    let stale = receive(&mut frozen, b"12").await;
    // A successor has claimed and released them.
    fixture.execute("UPDATE aftercommit_queue_messages SET visible_at = 0, token = NULL").await;
    let _held = receive(&mut frozen, b"1").await;
    assert!(stale.iter().all(Delivery::is_lost));
}

#[tokio::test]
async fn dropped_delivery_is_not_overtaken() {
    let (fixture, mut source, _) = setup(HOUR).await;
    drop(take_one(&mut source).await);
    assert_waits(&mut source).await;
    expire(&fixture, 1).await;
    let _held = receive(&mut source, b"123").await;
}

#[tokio::test]
async fn delayed_message_does_not_block_the_queue() {
    let (_fixture, mut first, mut second) = setup(HOUR).await;
    take_one(&mut first).await.release(Redelivery::After(HOUR)).await.unwrap();
    let _held = receive(&mut second, b"23").await;
}

#[tokio::test]
async fn unordered_source_never_waits_but_is_waited_for() {
    let (mut fixture, mut ordered, _) = setup(HOUR).await;
    assert!(fixture.queue.check(&fixture.subscription).await.unwrap().is_empty());
    fixture.subscription.requires_order = false;
    let mut unordered = fixture.source().await;
    let _first = receive(&mut ordered, b"1").await;
    let [second] = receive(&mut unordered, b"2").await;
    assert_waits(&mut ordered).await;
    ack(second).await.unwrap();
    let _held = receive(&mut ordered, b"3").await;
}
