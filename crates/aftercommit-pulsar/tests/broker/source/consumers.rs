//! Several consumers of one subscription.

use std::time::Duration;

use aftercommit_core::{Delivery, Settled, Source};
use aftercommit_pulsar::SubscriptionType;
use test_support::pulsar::server::{ProxiedRoute, route_config};

use crate::support::{Topic, ack, confirm_all, number, take, take_one, take_until_idle, with_timeout};

/// The broker waits a second before it gives a new active consumer messages that the old one may still be handling.
const QUIET: Duration = Duration::from_millis(2500);

struct FailoverConsumer {
    source: Box<dyn Source>,
    route: ProxiedRoute,
}

impl FailoverConsumer {
    async fn new(topic: &Topic) -> Self {
        let route = topic.server.route().unwrap();
        let config = route_config(&route).with_subscription_type(SubscriptionType::Failover);
        Self { source: topic.source_with(config, 200).await, route }
    }

    /// Blocks its traffic in both directions.
    fn kill(&self) {
        self.route.disconnect();
    }
}

#[tokio::test]
async fn failover_consumer_resumes_in_order_after_the_active_one_crashes() {
    let topic = Topic::new("failover", None).await;
    let (mut crashing, mut survivor) =
        (FailoverConsumer::new(&topic).await, FailoverConsumer::new(&topic).await);
    topic.publish(0..100).await;
    let (mut held, mut idle) = (Vec::new(), Vec::new());
    let reading = async {
        while held.len() + idle.len() < 100 {
            tokio::select! {
                batch = crashing.source.recv(100) => held.extend(batch.unwrap()),
                batch = survivor.source.recv(100) => idle.extend(batch.unwrap()),
            }
        }
    };
    with_timeout(reading).await;
    // The broker chooses the active consumer.
    if held.is_empty() {
        std::mem::swap(&mut crashing, &mut survivor);
        std::mem::swap(&mut held, &mut idle);
    }
    assert_eq!(held.iter().map(number).collect::<Vec<_>>(), (0..100).collect::<Vec<_>>());
    idle.extend(take_until_idle(&mut survivor.source, QUIET).await);
    assert!(idle.is_empty(), "both consumers received from the same partition");
    confirm_all(held.drain(..40).collect()).await;

    crashing.kill();
    // Settled messages are not redelivered; the others are, in order.
    topic.publish(100..120).await;
    for expected in 40..120 {
        let delivery = take_one(&mut survivor.source).await;
        assert_eq!(number(&delivery), expected);
        assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
    }
    topic.until_entries(0).await;
    assert!(held.iter().all(Delivery::is_lost));
    for delivery in held {
        ack(delivery).await.unwrap_err();
    }
    assert!(take_until_idle(&mut survivor.source, QUIET).await.is_empty(), "unexpected redelivery");
}

#[tokio::test]
async fn successor_receives_nothing_ahead_of_the_unacknowledged_messages() {
    let topic = Topic::new("rewind", None).await;
    // A throttled read is retried within the delay of the rewind, so the broker's race always occurs.
    let rate = serde_json::json!({
        "dispatchThrottlingRateInMsg": 5, "dispatchThrottlingRateInByte": -1, "ratePeriodInSecond": 1, "relativeToPublishRate": false,
    });
    topic.operate(move |operator, name| operator.set_on_topic(name, "subscriptionDispatchRate", &rate)).await;
    let (mut first, mut successor) =
        (FailoverConsumer::new(&topic).await, FailoverConsumer::new(&topic).await);
    // Until the rewind that follows the second subscription, either member could receive messages.
    assert!(take_until_idle(&mut first.source, QUIET).await.is_empty());
    topic.publish(0..200).await;
    let (mut held, is_first_active) = tokio::select! {
        held = take(&mut first.source, 20) => (held, true),
        held = take(&mut successor.source, 20) => (held, false),
    };
    if !is_first_active {
        std::mem::swap(&mut first, &mut successor);
    }
    confirm_all(held.drain(2..6).collect()).await;
    first.kill();
    let received = take(&mut successor.source, 26).await;
    assert_eq!(Vec::from_iter(received.iter().map(number)), Vec::from_iter((0..2).chain(6..30)));
    assert!(!received[0].is_lost(), "it resubscribed");
}

#[tokio::test]
async fn superseded_failover_consumer_loses_its_unsettled_deliveries() {
    let topic = Topic::new("superseded", Some(1)).await;
    let route = topic.server.route().unwrap();
    // The first partition goes to the consumer whose name sorts first.
    let config =
        |name| route_config(&route).with_subscription_type(SubscriptionType::Failover).with_name(name);
    let mut previous = topic.source_with(config("z"), 200).await;
    topic.publish(0..10).await;
    let held = take(&mut previous, 10).await;

    let mut successor = topic.source_with(config("a"), 200).await;
    let received = take(&mut successor, 10).await;
    with_timeout(async {
        while !held.iter().all(Delivery::is_lost) {
            assert!(take_until_idle(&mut previous, Duration::from_millis(100)).await.is_empty());
        }
    })
    .await;
    assert!(take_until_idle(&mut previous, QUIET).await.is_empty(), "the standby consumer received messages");
    assert_eq!(Vec::from_iter(received.iter().map(number)), Vec::from_iter(0..10));
    confirm_all(received).await;
}

#[tokio::test]
async fn partition_keeps_its_hash_in_a_new_session() {
    let topic = Topic::new("hash", None).await;
    let mut source = topic.source(10).await;
    topic.publish(0..1).await;
    let before = take(&mut source, 1).await;
    topic.operate(|operator, name| operator.unload(name)).await;
    assert_eq!(take(&mut source, 1).await[0].partition_hash(), before[0].partition_hash());
}
