//! A source against a healthy node.

mod batches;
mod chunks;
mod consumers;
mod corruption;
mod dead_letters;
mod delayed;
mod fairness;
mod faults;
mod foreign;
mod non_persistent;
mod redelivery;
mod retries;
mod topics;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aftercommit_core::{Redelivery, SettleError, Settled};
use aftercommit_pulsar::SubscriptionType;
use test_servers::services::pulsar::Start;

use crate::support::{
    QUIET, SUBSCRIPTION, SUBSCRIPTION_TYPES, Topic, ack, ack_all, confirm_all, number, numbers, take,
    take_until_idle, with_timeout,
};

#[tokio::test]
async fn acknowledged_messages_are_not_redelivered() {
    for kind in SUBSCRIPTION_TYPES {
        let topic = Topic::new("acked", None).await;
        topic.publish(0..20).await;
        let config = topic.config().with_subscription_type(kind);
        let mut source = topic.source_with(config.clone(), 50).await;
        assert!(source.health().is_up());
        confirm_all(take(&mut source, 20).await).await;
        // This flushes nothing, so the confirmed acknowledgements must already have been applied.
        drop(source);
        topic.until_entries(0).await;
        let mut source = topic.source_with(config, 50).await;
        assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    }
}

#[tokio::test]
async fn subscription_created_at_latest_loses_nothing_across_restarts() {
    let topic = Topic::new("latest", Some(3)).await;
    topic.publish(100..106).await;
    topic.operate(|operator, name| operator.delete_subscription(name, SUBSCRIPTION)).await;
    topic.operate(|operator, name| operator.create_subscription(name, SUBSCRIPTION, Start::Latest)).await;
    // No partition has an acknowledgement when the first source closes, or when the topic is reloaded.
    topic.source(50).await.close().await.unwrap();
    topic.publish(0..15).await;
    topic.operate(|operator, name| operator.unload(name)).await;
    topic.publish(15..30).await;
    let mut source = topic.source_with_retries(topic.config(), 50).await;
    assert_eq!(numbers(&take(&mut source, 30).await), (0..30).collect());
}

#[tokio::test]
async fn batch_is_settled_with_its_last_member() {
    let topic = Topic::new("batch", None).await;
    topic.publish_batches(0..20, 10).await;
    assert_eq!(topic.entries().await, 2);
    let mut source = topic.source(50).await;
    let mut deliveries = take(&mut source, 20).await;
    deliveries.sort_by_key(number);
    let last = deliveries.remove(9);
    for result in ack_all(deliveries.drain(..9).collect()).await {
        assert_eq!(result.unwrap(), Settled::Staged);
    }
    assert_eq!(topic.entries().await, 2);
    assert_eq!(ack(last).await.unwrap(), Settled::Confirmed);
    topic.until_entries(1).await;
    source.close().await.unwrap();
    let mut source = topic.source(50).await;
    assert_eq!(numbers(&take(&mut source, 10).await), (10..20).collect());
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
}

#[tokio::test]
async fn prefetch_limits_unsettled_deliveries_across_all_partitions() {
    let topic = Topic::new("prefetch", Some(3)).await;
    topic.publish(0..300).await;
    let mut source = topic.source(7).await;
    let mut in_flight = take(&mut source, 7).await;
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    ack(in_flight.remove(0)).await.unwrap();
    in_flight.remove(0).release(Redelivery::After(Duration::from_secs(300))).await.unwrap();
    in_flight.extend(take(&mut source, 1).await);
    assert!(take_until_idle(&mut source, QUIET).await.is_empty(), "held messages use the prefetch");
    in_flight.remove(0).release(Redelivery::Now).await.unwrap();
    in_flight.extend(take(&mut source, 1).await);
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    for _ in 0..2 {
        ack(in_flight.remove(0)).await.unwrap();
    }
    in_flight.extend(take(&mut source, 2).await);
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
}

/// Settles one message at a time, waiting for each confirmation.
#[tokio::test]
async fn backlog_is_drained_one_message_at_a_time() {
    for batch in [None, Some(1000)] {
        let topic = backlog("steps", 2000, batch).await;
        let mut source = topic.source(10).await;
        let mut seen = BTreeSet::new();
        let mut upper_bound = 0;
        while seen.len() < 2000 {
            let mut delivery = take(&mut source, 1).await;
            assert!(seen.insert(number(&delivery[0])), "duplicate delivery");
            ack(delivery.remove(0)).await.unwrap();
            if batch.is_none() && seen.len() % 100 == 0 {
                let unacked = topic.operate(|operator, name| operator.backlog(name, "tester")).await.unacked;
                upper_bound = upper_bound.max(unacked);
            }
        }
        source.close().await.unwrap();
        topic.until_entries(0).await;
        // The number depends on the broker's latency, not on the backlog, which starts at 1900.
        assert!(upper_bound <= 1000, "{upper_bound} messages were in memory with a prefetch of 10");
    }
}

#[tokio::test]
async fn backlog_is_drained_with_any_prefetch() {
    for batch in [None, Some(1000)] {
        for prefetch in [10, 100, 1000] {
            let topic = backlog("backlog", 5000, batch).await;
            let mut source = topic.source(prefetch).await;
            let (started_at, mut seen) = (Instant::now(), BTreeSet::new());
            while seen.len() < 5000 {
                let deliveries = with_timeout(source.recv(prefetch.into())).await.unwrap().into_vec();
                seen.extend(numbers(&deliveries));
                for result in ack_all(deliveries).await {
                    result.unwrap();
                }
            }
            println!("batches of {batch:?}, prefetch {prefetch}: {:?}", started_at.elapsed());
            source.close().await.unwrap();
            topic.until_entries(0).await;
        }
    }
}

async fn backlog(label: &str, count: usize, batch: Option<u32>) -> Topic {
    let topic = Topic::new(label, None).await;
    match batch {
        None => topic.publish(0..count).await,
        Some(size) => topic.publish_batches(0..count, size).await,
    }
    topic
}

#[tokio::test]
async fn released_message_is_redelivered_when_due() {
    let topic = Topic::new("held", None).await;
    topic.publish(0..2).await;
    let config = topic.config().with_longest_hold(Duration::from_secs(5)).unwrap();
    let mut source = topic.source_with(config, 10).await;
    let mut in_flight = take(&mut source, 2).await;
    let started_at = Instant::now();
    let first = number(&in_flight[0]);
    let later = Redelivery::After(Duration::from_millis(1500));
    assert_eq!(in_flight.remove(0).release(later).await.unwrap(), Settled::Staged);
    let error = in_flight.remove(0).release(Redelivery::After(Duration::from_secs(6))).await.unwrap_err();
    assert!(matches!(error, SettleError::Unsupported { .. }), "{error:?}");
    let redelivered = take(&mut source, 1).await;
    assert!(started_at.elapsed() >= Duration::from_millis(1500));
    assert_eq!(number(&redelivered[0]), first);
}

#[tokio::test]
async fn close_hands_unsettled_messages_to_another_consumer() {
    let topic = Topic::new("handed", None).await;
    topic.publish(0..50).await;
    let mut first = topic.source(50).await;
    let in_flight = take(&mut first, 50).await;
    let mut second = topic.source(50).await;
    assert!(take_until_idle(&mut second, QUIET).await.is_empty());
    let started_at = Instant::now();
    first.close().await.unwrap();
    assert!(in_flight.iter().all(aftercommit_core::Delivery::is_lost));
    assert_eq!(numbers(&take(&mut second, 50).await), numbers(&in_flight));
    // Otherwise it would hold them for as long as its connection lives.
    assert!(started_at.elapsed() < Duration::from_secs(60), "{:?}", started_at.elapsed());
}

#[tokio::test]
async fn second_consumer_of_an_exclusive_subscription_is_refused() {
    use aftercommit_core::{Broker as _, BrokerError};

    let topic = Topic::new("exclusive", None).await;
    let config = topic.config().with_subscription_type(SubscriptionType::Exclusive);
    let _first = topic.source_with(config.clone(), 10).await;
    let broker = aftercommit_pulsar::Pulsar::connect(config).await.unwrap();
    let error = broker.source(&topic.subscription(10)).await.err().expect("should fail");
    assert!(matches!(error, BrokerError::Topology { .. }), "{error:?}");
}
