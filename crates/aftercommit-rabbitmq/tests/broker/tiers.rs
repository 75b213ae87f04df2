//! Messages that wait at the broker for their next attempt.

use std::time::{Duration, Instant};

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{
    BrokerError, Delivery, Destination, FailureClass, HeaderValue, Message, Outgoing, PublishError,
    Publisher, Redelivered, RetryPolicy, Subscription,
};
use aftercommit_rabbitmq::QueueType;
use serde_json::json;

use crate::management::{self, Policy};
use crate::raw::{RawMessage, RawPublisher, entry, long};
use crate::support::{
    Queue, TIMEOUT, ack, assert_no_delivery, broker, config, full_message, preserved_fields, send,
    subscription, take_one, text, unique,
};

const SHORT: Duration = Duration::from_millis(300);
const LONGER: Duration = Duration::from_millis(1_500);
/// None of these delays expires during a test.
const LONG: Duration = Duration::from_secs(3_600);

fn retry(delays: &[Duration]) -> RetryPolicy {
    RetryPolicy::new(delays).unwrap().with_max_local_delay(Duration::ZERO)
}

async fn queue(label: &str, delays: &[Duration]) -> Queue {
    Queue::declared(config(), subscription(label).with_retry(retry(delays))).await
}

/// The retry copy of a failed message, as the consumer creates it.
fn retry_of(queue: &Queue, message: &Message, after: Duration) -> Outgoing {
    let consumer = queue.subscription.consumer.clone();
    let marked = Diagnostics::new(consumer, FailureClass::Transient, "busy").mark(message);
    queue.broker.again(&queue.subscription, marked, after).unwrap()
}

/// How often the broker reports having dead-lettered the message.
fn death_count(delivery: &Delivery) -> usize {
    match delivery.message.commands.get("x-death") {
        Some(HeaderValue::List(deaths)) => deaths.len(),
        other => panic!("{other:?} in {:?}", delivery.message.commands),
    }
}

#[tokio::test]
async fn retry_returns_intact_after_its_delay_to_its_own_consumer_only() {
    for kind in [QueueType::Quorum, QueueType::Classic] {
        let broker = broker(config().with_queue_type(kind)).await;
        let exchange = unique("exchange");
        let [queue, other] = ["tester", "other"].map(|consumer| {
            let subscription = Subscription::new(consumer, unique("tiers")).unwrap().failures_at_broker();
            let subscription =
                subscription.with_binding(&exchange, "order").with_retry(retry(&[SHORT, LONGER]));
            Queue::of(broker.clone(), subscription)
        });
        broker.declare(&queue.subscription).await.unwrap();
        broker.declare(&other.subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        let to = Destination::new(&exchange).with_routing_key("order");
        send(&*publisher, to, full_message()).await.unwrap();
        let (mut source, mut others) = (queue.source().await, other.source().await);
        ack(take_one(&mut others).await).await.unwrap();

        let mut delivery = take_one(&mut source).await;
        let first = preserved_fields(&delivery);
        for delay in [SHORT, LONGER] {
            let started = Instant::now();
            publisher.publish(retry_of(&queue, &delivery.message, delay)).await.unwrap();
            ack(delivery).await.unwrap();
            delivery = take_one(&mut source).await;
            // The broker's clock has whole milliseconds, and Erlang lets it run up to 1 % faster to catch up with the system's.
            let passed = started.elapsed() + delay / 100 + Duration::from_millis(2);
            assert!(passed >= delay, "{:?}", started.elapsed());
            assert_eq!(preserved_fields(&delivery), first);
            assert_eq!(delivery.redelivered, Redelivered::No, "a retry copy is a first delivery");
            assert_eq!(death_count(&delivery), 1, "earlier x-death entries were republished");
            assert!(delivery.message.headers.iter().all(|(name, _)| !name.contains("death")));
            let origin = delivery.message.headers.get(header::DESTINATION).and_then(HeaderValue::as_str);
            assert_eq!(origin, Some(&*exchange), "the original destination should be kept");
        }
        ack(delivery).await.unwrap();
        assert_no_delivery(&mut source).await;
        assert_no_delivery(&mut others).await;
    }
}

#[tokio::test]
async fn copy_with_zero_delay_bypasses_the_tiers() {
    let queue = queue("at.once", &[LONG]).await;
    let publisher = queue.publisher().await;
    publisher.publish(retry_of(&queue, &full_message(), Duration::ZERO)).await.unwrap();
    let delivery = take_one(&mut queue.source().await).await;
    assert!(delivery.message.commands.is_empty(), "{:?}", delivery.message.commands);
}

#[tokio::test]
async fn long_delay_does_not_block_a_shorter_one() {
    let queue = queue("beside", &[SHORT, LONG]).await;
    let publisher = queue.publisher().await;
    for (body, delay) in [("long", LONG), ("short", SHORT)] {
        publisher.publish(retry_of(&queue, &Message::new(body), delay)).await.unwrap();
    }
    let mut source = queue.source().await;
    assert_eq!(text(&take_one(&mut source).await), "short");
    assert_no_delivery(&mut source).await;
}

#[tokio::test]
async fn missing_tier_is_unroutable_until_declared() {
    let queue = queue("missing.tier", &[SHORT]).await;
    let publisher = queue.publisher().await;
    let outgoing = retry_of(&queue, &Message::new("waits"), SHORT);
    management::delete_queue(&outgoing.destination.routing_key);
    let error = publisher.publish(outgoing.clone()).await.unwrap_err();
    assert!(matches!(error, PublishError::Unroutable { .. }), "{error:?}");
    assert!(error.to_string().contains(&outgoing.destination.routing_key), "{error}");
    queue.broker.declare(&queue.subscription).await.unwrap();
    publisher.publish(outgoing).await.unwrap();
    assert_eq!(text(&take_one(&mut queue.source().await).await), "waits");
}

#[tokio::test]
async fn full_tier_refuses_publishes_until_there_is_room() {
    let queue = queue("full.tier", &[LONG]).await;
    assert_refused_until_there_is_room(&queue, retry_of(&queue, &Message::new("waits"), LONG)).await;
}

#[tokio::test]
async fn full_dead_letter_queue_refuses_publishes_until_there_is_room() {
    let queue = queue("full.dead", &[]).await;
    let dead_letter = Outgoing::new(queue.broker.dead_letter(&queue.subscription), Message::new("given up"));
    assert_refused_until_there_is_room(&queue, dead_letter).await;
}

async fn assert_refused_until_there_is_room(queue: &Queue, copy: Outgoing) {
    let publisher = queue.publisher().await;
    let full = json!({ "max-length": 1, "overflow": "reject-publish" });
    let policy = Policy::on(&copy.destination.routing_key, &full);
    // The broker accepts slightly more than the limit.
    let refused = publish_until(&copy, &*publisher, |result| result.is_err()).await.unwrap_err();
    assert!(matches!(refused, PublishError::Refused { later: true, .. }), "{refused:?}");
    drop(policy);
    publish_until(&copy, &*publisher, |result| result.is_ok()).await.unwrap();
}

type Outcome = Result<aftercommit_core::Receipt, PublishError>;

/// Publishes repeatedly until the result is the expected one.
async fn publish_until(
    copy: &Outgoing,
    publisher: &dyn Publisher,
    accept: impl Fn(&Outcome) -> bool,
) -> Outcome {
    let started = Instant::now();
    loop {
        let result = publisher.publish(copy.clone()).await;
        if accept(&result) {
            return result;
        }
        assert!(started.elapsed() < TIMEOUT, "{result:?}");
    }
}

#[tokio::test]
async fn declaring_a_tier_with_other_settings_returns_the_broker_error() {
    let queue = queue("other.tier", &[LONG]).await;
    let tier = retry_of(&queue, &Message::new(""), LONG).destination.routing_key;
    management::delete_queue(&tier);
    management::queue(&tier, &json!({ "x-queue-type": "quorum", "x-message-ttl": 5 }));
    match queue.broker.declare(&queue.subscription).await.unwrap_err() {
        BrokerError::Topology { place, reason, .. } => {
            assert!(place.contains(&tier), "{place}");
            assert!(reason.contains("inequivalent arg"), "{reason}");
        }
        error => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn headers_that_outgrow_a_frame_in_a_tier_arrive_intact() {
    let queue = queue("big.header", &[SHORT]).await;
    let publisher = queue.publisher().await;
    let mut source = queue.source().await;
    // Just below the default `frame_max` of 131,072 bytes, until the broker adds `x-death`.
    let trace = "x".repeat(130_900);
    let mut big = Message::new("big");
    big.headers.set("stacktrace", trace.as_str());
    publisher.publish(queue.broker.again(&queue.subscription, big, SHORT).unwrap()).await.unwrap();
    let delivery = take_one(&mut source).await;
    assert!(delivery.message.headers.get("stacktrace").and_then(HeaderValue::as_str) == Some(&trace));
    assert!(delivery.message.commands.get("x-death").is_some());
    queue.publish(["next"]).await;
    assert_eq!(text(&take_one(&mut source).await), "next");
    ack(delivery).await.unwrap();
}

#[tokio::test]
async fn headers_that_fill_a_frame_are_retried_and_dead_lettered_intact() {
    let queue = queue("full.frame", &[SHORT]).await;
    let publisher = queue.publisher().await;
    let mut source = queue.source().await;
    // The default `frame_max` of 131,072 bytes, to the last byte.
    let trace = "x".repeat(131_072 - 8 - 14 - 4 - (1 + 5 + 1 + 4) - 1);
    let headers = entry(b"trace", b'S', &long(trace.as_bytes()));
    let routing_key = queue.subscription.source.clone().into_bytes();
    let raw = RawMessage { routing_key, headers, body: b"big".to_vec(), ..RawMessage::default() };
    RawPublisher::connect().publish("", &raw).unwrap();
    let first = take_one(&mut source).await;
    assert!(first.message.headers.get("trace").and_then(HeaderValue::as_str) == Some(&trace));

    publisher.publish(retry_of(&queue, &first.message, SHORT)).await.unwrap();
    let retried = take_one(&mut source).await;
    let diagnostics = Diagnostics::new(queue.subscription.consumer.clone(), FailureClass::Poison, "bad");
    publisher
        .publish(diagnostics.dead_letter(&retried.message, queue.broker.dead_letter(&queue.subscription)))
        .await
        .unwrap();
    let dead_letter = take_one(&mut queue.broker.dead_letters(&queue.subscription).await.unwrap()).await;
    for copy in [&retried, &dead_letter] {
        assert!(copy.message.headers.get("trace") == first.message.headers.get("trace"));
        assert_eq!(text(copy), "big");
    }
    assert_eq!(dead_letter.message.headers.get(header::ERROR).and_then(HeaderValue::as_str), Some("bad"));

    let own = send(&*publisher, queue.destination(), Message::clone(&first.message)).await;
    assert!(matches!(own, Err(PublishError::TooLarge { .. })), "only copies may be repacked to fit");
}

#[tokio::test]
async fn body_falsely_marked_as_packed_arrives_unchanged() {
    let queue = queue("claimed", &[SHORT]).await;
    let mut message = Message::new("no table");
    message.headers.set("aftercommit-headers-in-body", HeaderValue::Bool(true));
    send(&*queue.publisher().await, queue.destination(), message).await.unwrap();
    assert_eq!(text(&take_one(&mut queue.source().await).await), "no table");
}
