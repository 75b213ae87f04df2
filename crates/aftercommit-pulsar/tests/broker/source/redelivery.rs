//! Whether a source reports a message as possibly redelivered.

use std::time::{Duration, Instant};

use aftercommit_core::Redelivered::{No, Unknown, Yes};
use aftercommit_core::{Broker as _, Delivery, Message, Redelivered, Redelivery, Source};
use aftercommit_pulsar::{Pulsar, SubscriptionType};
use futures_util::future::join_all;
use test_support::pulsar::server::{ProxiedRoute, route_config};

use crate::support::{
    QUIET, SUBSCRIPTION_TYPES, Topic, ack_all, disconnect, number, numbers, take, take_until_idle,
};

fn redelivery_flags(deliveries: &[Delivery]) -> Vec<Redelivered> {
    deliveries.iter().map(|delivery| delivery.redelivered).collect()
}

/// Ends the source as a crash would.
fn kill(route: &ProxiedRoute, source: Box<dyn Source>) {
    disconnect(route);
    drop(source);
}

/// On types that admit one consumer, waits until the broker has noticed that the crashed one is gone.
async fn opened(topic: &Topic, kind: SubscriptionType) -> Box<dyn Source> {
    topic.source_with_retries(topic.config().with_subscription_type(kind), 50).await
}

#[tokio::test]
async fn crash_flags_only_delivered_messages_as_possible_redeliveries() {
    join_all(SUBSCRIPTION_TYPES.map(check_redelivery_flags)).await;
}

async fn check_redelivery_flags(kind: SubscriptionType) {
    let topic = Topic::new("first", Some(2)).await;
    let route = topic.server.route().unwrap();
    topic.publish(0..10).await;
    let proxied = route_config(&route).with_subscription_type(kind);
    let mut source = topic.source_with(proxied, 50).await;
    let mut in_flight = take(&mut source, 10).await;
    topic.publish(10..20).await;
    in_flight.extend(take(&mut source, 10).await);
    assert_eq!(redelivery_flags(&in_flight), [No; 20], "{kind:?}");
    kill(&route, source);

    let mut source = opened(&topic, kind).await;
    let delivered = take(&mut source, 20).await;
    assert_eq!(redelivery_flags(&delivered), [Unknown; 20], "{kind:?}");
    topic.publish(20..30).await;
    let new = take(&mut source, 10).await;
    assert_eq!(redelivery_flags(&new), [No; 10], "{kind:?}");
    for result in ack_all(delivered.into_iter().chain(new).collect()).await {
        result.unwrap();
    }
    source.close().await.unwrap();

    // All was settled.
    topic.publish(30..40).await;
    let mut source = opened(&topic, kind).await;
    assert_eq!(redelivery_flags(&take(&mut source, 10).await), [No; 10], "{kind:?}");
}

#[tokio::test]
async fn batch_members_share_their_redelivery_flag() {
    let topic = Topic::new("first-batch", None).await;
    let route = topic.server.route().unwrap();
    topic.publish_batches(0..20, 10).await;
    let mut source = topic.source_with(route_config(&route), 50).await;
    assert_eq!(redelivery_flags(&take(&mut source, 20).await), [No; 20]);
    kill(&route, source);
    let mut source = topic.source(50).await;
    assert_eq!(redelivery_flags(&take(&mut source, 20).await), [Unknown; 20]);
}

/// Late messages are the only sign that the other consumer crashed.
#[tokio::test]
async fn late_messages_of_a_crashed_consumer_are_possible_redeliveries() {
    let topic = Topic::new("first-late", None).await;
    let route = topic.server.route().unwrap();
    let mut crashing = topic.source_with(route_config(&route), 1000).await;
    let mut survivor = topic.source(1000).await;
    let (mut lost, mut kept) = (Vec::new(), Vec::new());
    // The broker distributes them arbitrarily.
    for round in 0.. {
        topic.publish(round * 20..(round + 1) * 20).await;
        lost.extend(take_until_idle(&mut crashing, QUIET).await);
        kept.extend(take_until_idle(&mut survivor, QUIET).await);
        if numbers(&lost).first() < numbers(&kept).last() && !lost.is_empty() {
            break;
        }
    }
    let newest = numbers(&kept).last().copied().unwrap();
    kill(&route, crashing);
    for delivered in take(&mut survivor, lost.len()).await {
        assert!(number(&delivered) > newest || delivered.redelivered == Unknown, "{}", number(&delivered));
    }
}

/// The broker forgets what it has sent, but this client remembers.
#[tokio::test]
async fn redelivery_flags_survive_unloading_the_topic() {
    let topic = Topic::new("first-moved", None).await;
    topic.publish(0..10).await;
    let mut source = topic.source(50).await;
    let mut in_flight = take(&mut source, 10).await;
    in_flight.remove(0).release(Redelivery::Now).await.unwrap();
    assert_eq!(redelivery_flags(&take(&mut source, 1).await), [Yes]);
    for _ in 0..2 {
        topic.operate(|operator, name| operator.unload(name)).await;
        assert_eq!(redelivery_flags(&take(&mut source, 10).await), [Unknown; 10]);
    }
    topic.publish(10..15).await;
    assert_eq!(redelivery_flags(&take(&mut source, 5).await), [No; 5]);
}

/// Delayed messages arrive after newer ones, which does not make them possible redeliveries.
#[tokio::test]
async fn undelivered_retry_is_a_first_delivery_after_a_restart() {
    let topic = Topic::new("first-delayed", None).await;
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    let (subscription, publisher) = (topic.subscription(50), broker.publisher().await.unwrap());
    let publish_retries = async |after: u64| {
        for _ in 0..5 {
            let message = Message::new(after.to_string());
            let outgoing = broker.again(&subscription, message, Duration::from_secs(after)).unwrap();
            publisher.publish(outgoing).await.unwrap();
        }
    };
    let mut source = topic.source(50).await;
    let started_at = Instant::now();
    publish_retries(20).await;
    publish_retries(4).await;
    publish_retries(0).await;
    let in_flight = take(&mut source, 10).await;
    assert_eq!(redelivery_flags(&in_flight), [No; 10]);
    source.close().await.unwrap();
    drop(in_flight);
    let mut source = topic.source(50).await;
    // On a busy machine all of them are due by now, within the tolerance of the broker and the clocks.
    let is_late = started_at.elapsed() >= Duration::from_secs(18);
    // The ten that were delivered before, but not the others that the broker had also read.
    for delivered in take(&mut source, 15).await {
        let expected = if number(&delivered) == 20 { No } else { Unknown };
        assert!(
            delivered.redelivered == expected || expected == No && is_late,
            "delay {} s",
            number(&delivered)
        );
    }
}
