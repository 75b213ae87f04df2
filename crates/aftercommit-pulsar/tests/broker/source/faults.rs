//! Connections and brokers that fail.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aftercommit_core::{SettleError, Settled};
use aftercommit_pulsar::Config;
use test_support::pulsar::server::{NODES, ProxiedRoute, route_config};

use crate::support::{QUIET, Topic, ack, number, numbers, take, take_until_idle, until_down, until_up};

/// A source on the shared node, behind a proxy that can fail.
async fn proxied_topic(label: &str) -> (Topic, ProxiedRoute) {
    let topic = Topic::new(label, None).await;
    let route = topic.server.route().unwrap();
    (topic, route)
}

/// Makes a source detect an unresponsive broker quickly. On a busy machine this can cause false positives.
fn short_timeouts(route: &ProxiedRoute) -> Config {
    const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
    let config = route_config(route).with_probe(Duration::from_millis(200)).unwrap();
    config.with_connect_timeout(SHORT_TIMEOUT).unwrap().with_request_timeout(SHORT_TIMEOUT).unwrap()
}

#[tokio::test]
async fn batch_with_an_unsettled_member_is_redelivered_whole() {
    let (topic, route) = proxied_topic("entry").await;
    topic.publish_batches(0..100, 100).await;
    let mut source = topic.source_with(route_config(&route), 200).await;
    let mut in_flight = take(&mut source, 100).await;
    assert_eq!(ack(in_flight.remove(0)).await.unwrap(), Settled::Staged);
    route.proxies()[0].cut();
    let redelivered = take(&mut source, 100).await;
    assert_eq!(numbers(&redelivered), (0..100).collect::<BTreeSet<_>>());
    assert!(in_flight.iter().all(aftercommit_core::Delivery::is_lost));
    for delivery in redelivered {
        ack(delivery).await.unwrap();
    }
    topic.until_entries(0).await;
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
}

#[tokio::test]
async fn ack_is_confirmed_only_by_a_broker_response() {
    let (topic, route) = proxied_topic("confirm").await;
    topic.publish(0..2).await;
    let mut source = topic.source_with(route_config(&route), 10).await;
    let mut in_flight = take(&mut source, 2).await;
    route.proxies()[0].blackhole();
    let mut waiting = tokio::spawn(ack(in_flight.remove(0)));
    tokio::time::timeout(Duration::from_millis(500), &mut waiting).await.expect_err("acked early");
    route.proxies()[0].cut();
    let error = waiting.await.unwrap().unwrap_err();
    assert!(matches!(error, SettleError::Lost { .. }), "{error:?}");
}

#[tokio::test]
async fn unresponsive_connection_is_detected() {
    let (topic, route) = proxied_topic("unresponsive").await;
    let mut source = topic.source_with_retries(short_timeouts(&route), 10).await;
    let health = source.health();
    route.proxies()[0].blackhole();
    until_down(&health).await;
    // Otherwise the broker would hold the deliveries for a minute, until it detects the dead connection too.
    route.proxies()[0].cut();
    route.proxies()[0].end_blackhole();
    until_up(&health).await;
    topic.publish(0..3).await;
    assert_eq!(take(&mut source, 3).await.len(), 3);
}

/// The broker holds the deliveries until it detects the dead connection too, and no longer.
#[tokio::test]
async fn messages_are_redelivered_once_the_broker_detects_a_dead_connection() {
    let (topic, route) = proxied_topic("missed").await;
    topic.publish(0..3).await;
    let mut source = topic.source_with_retries(short_timeouts(&route), 10).await;
    let in_flight = take(&mut source, 3).await;
    let health = source.health();
    route.proxies()[0].blackhole();
    until_down(&health).await;
    // The old connection stays unresponsive, and the broker still considers it open.
    route.proxies()[0].end_blackhole();
    let mut redelivered = BTreeSet::new();
    let settling = async {
        while let Some(delivery) = take(&mut source, 1).await.pop() {
            redelivered.insert(number(&delivery));
            // A lost settlement is redelivered, unless the broker has received it.
            let _ = ack(delivery).await;
        }
    };
    tokio::select! {
        () = topic.until_entries(0) => {}
        () = settling => {}
    }
    assert!(in_flight.iter().all(aftercommit_core::Delivery::is_lost));
    assert_eq!(redelivered, numbers(&in_flight));
}

#[tokio::test]
async fn source_resumes_after_a_broker_restart_or_crash() {
    let topic = Topic::on(NODES.private().await.unwrap(), "restart", None).await;
    topic.publish(0..10).await;
    let mut source = topic.source(20).await;
    let mut in_flight = take(&mut source, 10).await;
    assert_eq!(ack(in_flight.remove(0)).await.unwrap(), Settled::Confirmed);
    let health = source.health();
    topic.server.control(|node| node.stop()).await.unwrap();
    until_down(&health).await;
    topic.server.control(|node| node.start_again()).await.unwrap();
    // A broker that shuts down gracefully persists its acknowledgements.
    let mut redelivered = take(&mut source, 9).await;
    assert_eq!(numbers(&redelivered), numbers(&in_flight));
    until_up(&health).await;
    assert_eq!(ack(redelivered.remove(0)).await.unwrap(), Settled::Confirmed);
    topic.server.control(|node| node.kill()).await.unwrap();
    until_down(&health).await;
    topic.server.control(|node| node.start_again()).await.unwrap();
    let last = take(&mut source, 8).await;
    assert_eq!(numbers(&last).len(), 8, "duplicate delivery within one generation");
    until_up(&health).await;
}

#[tokio::test]
async fn close_is_bounded_when_the_broker_is_frozen_or_killed() {
    let topic = Topic::on(NODES.private().await.unwrap(), "frozen", None).await;
    let within = Duration::from_secs(2);
    let config = topic.config().with_close_within(within).unwrap();
    // The time that it would take without any other timeout.
    let config = config.with_request_timeout(Duration::from_secs(300)).unwrap();
    for is_killed in [false, true] {
        topic.publish(0..5).await;
        let mut source = topic.source_with(config.clone(), 5).await;
        let mut in_flight = take(&mut source, 5).await;
        let disrupt = move |node: &test_servers::services::pulsar::Node| {
            if is_killed { node.kill() } else { node.freeze() }
        };
        topic.server.control(disrupt).await.unwrap();
        let acked = tokio::spawn(ack(in_flight.remove(0)));
        let started_at = Instant::now();
        let closed = source.close().await;
        assert!(started_at.elapsed() < within + Duration::from_secs(60), "{:?}", started_at.elapsed());
        assert!(acked.await.unwrap().is_err());
        assert!(started_at.elapsed() < within + Duration::from_secs(60), "{:?}", started_at.elapsed());
        assert!(in_flight.iter().all(aftercommit_core::Delivery::is_lost));
        assert!(is_killed || closed.is_err(), "close should report the unconfirmed ack");
        if !is_killed {
            topic.server.control(|node| node.thaw()).await.unwrap();
        }
    }
}
