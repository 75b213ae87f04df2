//! Connections and brokers that fail.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aftercommit_core::{SettleError, Settled};
use aftercommit_pulsar::Config;

use crate::server::{Server, Way};
use crate::support::{Topic, ack, all_within, many, number, numbers, until_down, until_up};

const QUIET: Duration = Duration::from_millis(700);

/// A source on the shared node, behind a proxy that can fail.
async fn proxied_topic(what: &str) -> (Topic, Way) {
    let topic = Topic::new(what, None).await;
    let way = topic.server.way().unwrap();
    (topic, way)
}

/// Makes a source detect an unresponsive broker quickly. On a busy machine this can cause false positives.
fn short_timeouts(way: &Way) -> Config {
    const SOON: Duration = Duration::from_secs(5);
    let config = way.config().with_probe(Duration::from_millis(200)).unwrap();
    config.with_connect_timeout(SOON).unwrap().with_request_timeout(SOON).unwrap()
}

#[tokio::test]
async fn a_cut_loses_what_is_out_and_it_comes_again() {
    let (topic, way) = proxied_topic("cut").await;
    topic.publish(0..10).await;
    let mut source = topic.source_with(way.config(), 20).await;
    let mut out = many(&mut source, 10).await;
    let confirmed = number(&out[0]);
    assert_eq!(ack(out.remove(0)).await.unwrap(), Settled::Confirmed);
    way.proxies()[0].cut();
    let again = many(&mut source, 9).await;
    assert!(out.iter().all(aftercommit_core::Delivery::is_lost));
    assert_eq!(numbers(&again), numbers(&out));
    assert!(!numbers(&again).contains(&confirmed));
    let error = ack(out.remove(0)).await.unwrap_err();
    assert!(matches!(error, SettleError::Lost { .. }), "{error:?}");
}

#[tokio::test]
async fn of_a_batch_with_an_open_member_all_come_again() {
    let (topic, way) = proxied_topic("entry").await;
    topic.publish_batches(0..100, 100).await;
    let mut source = topic.source_with(way.config(), 200).await;
    let mut out = many(&mut source, 100).await;
    assert_eq!(ack(out.remove(0)).await.unwrap(), Settled::Staged);
    way.proxies()[0].cut();
    let again = many(&mut source, 100).await;
    assert_eq!(numbers(&again), (0..100).collect::<BTreeSet<_>>());
    assert!(out.iter().all(aftercommit_core::Delivery::is_lost));
    for delivery in again {
        ack(delivery).await.unwrap();
    }
    topic.until_entries(0).await;
    assert!(all_within(&mut source, QUIET).await.is_empty());
}

#[tokio::test]
async fn an_ack_is_confirmed_by_the_broker_alone() {
    let (topic, way) = proxied_topic("answer").await;
    topic.publish(0..2).await;
    let mut source = topic.source_with(way.config(), 10).await;
    let mut out = many(&mut source, 2).await;
    way.proxies()[0].blackhole();
    let mut waiting = tokio::spawn(ack(out.remove(0)));
    tokio::time::timeout(Duration::from_millis(500), &mut waiting).await.expect_err("acked early");
    way.proxies()[0].cut();
    let error = waiting.await.unwrap().unwrap_err();
    assert!(matches!(error, SettleError::Lost { .. }), "{error:?}");
}

#[tokio::test]
async fn a_connection_that_falls_silent_is_noticed() {
    let (topic, way) = proxied_topic("silent").await;
    let mut source = topic.source_with_retries(short_timeouts(&way), 10).await;
    let health = source.health();
    way.proxies()[0].blackhole();
    until_down(&health).await;
    // Otherwise the broker would hold the deliveries for a minute, until it detects the dead connection too.
    way.proxies()[0].cut();
    way.proxies()[0].end_blackhole();
    until_up(&health).await;
    topic.publish(0..3).await;
    assert_eq!(many(&mut source, 3).await.len(), 3);
}

/// The broker holds the deliveries until it detects the dead connection too, and no longer.
#[tokio::test]
async fn what_a_silent_connection_had_comes_again_once_the_broker_misses_it() {
    let (topic, way) = proxied_topic("missed").await;
    topic.publish(0..3).await;
    let mut source = topic.source_with_retries(short_timeouts(&way), 10).await;
    let out = many(&mut source, 3).await;
    let health = source.health();
    way.proxies()[0].blackhole();
    until_down(&health).await;
    // The old connection stays unresponsive, and the broker still considers it open.
    way.proxies()[0].end_blackhole();
    let mut again = BTreeSet::new();
    let settling = async {
        while let Some(delivery) = many(&mut source, 1).await.pop() {
            again.insert(number(&delivery));
            // A lost settlement is redelivered, unless the broker has received it.
            let _ = ack(delivery).await;
        }
    };
    tokio::select! {
        () = topic.until_entries(0) => {}
        () = settling => {}
    }
    assert!(out.iter().all(aftercommit_core::Delivery::is_lost));
    assert_eq!(again, numbers(&out));
}

#[tokio::test]
async fn a_broker_that_restarts_or_dies_is_read_on() {
    let topic = Topic::on(Server::own().await.unwrap(), "restart", None).await;
    topic.publish(0..10).await;
    let mut source = topic.source(20).await;
    let mut out = many(&mut source, 10).await;
    assert_eq!(ack(out.remove(0)).await.unwrap(), Settled::Confirmed);
    let health = source.health();
    topic.server.does(|node| node.stop()).await.unwrap();
    until_down(&health).await;
    topic.server.does(|node| node.start_again()).await.unwrap();
    // A broker that shuts down gracefully persists its acknowledgements.
    let mut again = many(&mut source, 9).await;
    assert_eq!(numbers(&again), numbers(&out));
    until_up(&health).await;
    assert_eq!(ack(again.remove(0)).await.unwrap(), Settled::Confirmed);
    topic.server.does(|node| node.kill()).await.unwrap();
    until_down(&health).await;
    topic.server.does(|node| node.start_again()).await.unwrap();
    let last = many(&mut source, 8).await;
    assert_eq!(numbers(&last).len(), 8, "duplicate delivery within one generation");
    until_up(&health).await;
}

#[tokio::test]
async fn closing_is_bounded_where_nobody_answers() {
    let topic = Topic::on(Server::own().await.unwrap(), "frozen", None).await;
    let within = Duration::from_secs(2);
    let config = topic.config().with_close_within(within).unwrap();
    // The time that it would take without any other timeout.
    let config = config.with_request_timeout(Duration::from_secs(300)).unwrap();
    for gone in [false, true] {
        topic.publish(0..5).await;
        let mut source = topic.source_with(config.clone(), 5).await;
        let mut out = many(&mut source, 5).await;
        let freeze =
            move |node: &xtask::services::pulsar::Node| if gone { node.kill() } else { node.freeze() };
        topic.server.does(freeze).await.unwrap();
        let acked = tokio::spawn(ack(out.remove(0)));
        let began = Instant::now();
        let closed = source.close().await;
        assert!(began.elapsed() < within + Duration::from_secs(60), "{:?}", began.elapsed());
        assert!(acked.await.unwrap().is_err());
        assert!(began.elapsed() < within + Duration::from_secs(60), "{:?}", began.elapsed());
        assert!(out.iter().all(aftercommit_core::Delivery::is_lost));
        assert!(gone || closed.is_err(), "close should report the unconfirmed ack");
        if !gone {
            topic.server.does(|node| node.thaw()).await.unwrap();
        }
    }
}
