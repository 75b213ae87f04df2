//! Messages that wait at the broker for their next attempt.

use std::time::{Duration, Instant};

use aftercommit_core::dead_letter::{HEADER_PREFIX, header};
use aftercommit_core::{
    BrokerError, Delivery, Destination, Diagnostics, FailureClass, HeaderValue, Headers, Message, Outgoing,
    PublishError, Publisher, Redelivered, RetryPolicy, Subscription,
};
use aftercommit_rabbitmq::QueueType;
use serde_json::json;

use crate::management::{self, Policy};
use crate::raw::{RawMessage, RawPublisher, entry, long};
use crate::support::{PATIENCE, Queue, ack, assert_no_delivery, broker, config, one, send, text, unique};

const SHORT: Duration = Duration::from_millis(300);
const LONGER: Duration = Duration::from_millis(1_500);
/// None of these delays expires during a test.
const LONG: Duration = Duration::from_secs(3_600);

fn retry(delays: &[Duration]) -> RetryPolicy {
    RetryPolicy::new(delays).unwrap().with_max_local_delay(Duration::ZERO)
}

async fn queue(what: &str, delays: &[Duration]) -> Queue {
    let subscription = Subscription::new("tester", unique(what)).unwrap().with_retry(retry(delays));
    let queue = Queue::of(broker(config()).await, subscription);
    queue.broker.declare(&queue.subscription).await.unwrap();
    queue
}

/// Sends a failed message as the consumer does.
fn marked(queue: &Queue, message: &Message, after: Duration) -> Outgoing {
    let consumer = queue.subscription.consumer.clone();
    let marked = Diagnostics::new(consumer, FailureClass::Transient, "busy").mark(message);
    queue.broker.again(&queue.subscription, marked, after).unwrap()
}

fn full_message() -> Message {
    let mut message = Message::new(&b"\x00\xff{order"[..]).with_id("evt-1").with_type("order.created");
    message.key = Some((&b"\xfe-1"[..]).into());
    message.schema_version = Some("1".to_owned());
    message.aggregate_id = Some("order-1".to_owned());
    message.correlation_id = Some("corr-1".to_owned());
    message.native.append("content_type", HeaderValue::ShortText("application/json".to_owned()));
    message.native.append("priority", HeaderValue::U8(3));
    let nested: Headers = [("n".to_owned(), HeaderValue::I8(-1))].into_iter().collect();
    for (name, value) in [
        ("bytes", HeaderValue::Bytes((&b"\xff\x00"[..]).into())),
        ("list", HeaderValue::List(vec![HeaderValue::Bool(true), HeaderValue::Table(nested)])),
        ("number", HeaderValue::U16(7)),
        ("x-foreign", HeaderValue::F64(0.5)),
    ] {
        message.headers.append(name, value);
    }
    message
}

/// The fields that must survive any number of passes through a tier.
fn preserved_fields(delivery: &Delivery) -> String {
    let mut message = Message::clone(&delivery.message);
    message.headers.retain(|name, _| !name.starts_with(HEADER_PREFIX));
    (message.commands, message.origin) = Default::default();
    format!("{message:?}")
}

/// How often the broker reports having dead-lettered the message.
fn deaths(delivery: &Delivery) -> usize {
    match delivery.message.commands.get("x-death") {
        Some(HeaderValue::List(deaths)) => deaths.len(),
        other => panic!("{other:?} in {:?}", delivery.message.commands),
    }
}

#[tokio::test]
async fn what_has_waited_comes_back_whole_to_this_consumer_alone_and_not_early() {
    for kind in [QueueType::Quorum, QueueType::Classic] {
        let broker = broker(config().with_queue_type(kind)).await;
        let exchange = unique("exchange");
        let [queue, other] = ["tester", "other"].map(|consumer| {
            let subscription = Subscription::new(consumer, unique("tiers")).unwrap();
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
        ack(one(&mut others).await).await.unwrap();

        let mut delivery = one(&mut source).await;
        let first = preserved_fields(&delivery);
        for delay in [SHORT, LONGER] {
            let started = Instant::now();
            publisher.publish(marked(&queue, &delivery.message, delay)).await.unwrap();
            ack(delivery).await.unwrap();
            delivery = one(&mut source).await;
            // The broker's clock has whole milliseconds, and Erlang lets it run up to 1 % faster to catch up with the system's.
            let passed = started.elapsed() + delay / 100 + Duration::from_millis(2);
            assert!(passed >= delay, "{:?}", started.elapsed());
            assert_eq!(preserved_fields(&delivery), first);
            assert_eq!(delivery.redelivered, Redelivered::No, "a retry copy is a first delivery");
            assert_eq!(deaths(&delivery), 1, "earlier x-death entries were republished");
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
async fn with_no_delay_it_comes_back_at_once() {
    let queue = queue("at.once", &[LONG]).await;
    let publisher = queue.broker.publisher().await.unwrap();
    publisher.publish(marked(&queue, &full_message(), Duration::ZERO)).await.unwrap();
    let delivery = one(&mut queue.source().await).await;
    assert!(delivery.message.commands.is_empty(), "{:?}", delivery.message.commands);
}

#[tokio::test]
async fn those_with_a_long_delay_hold_up_no_others() {
    let queue = queue("beside", &[SHORT, LONG]).await;
    let publisher = queue.broker.publisher().await.unwrap();
    for (body, delay) in [("long", LONG), ("short", SHORT)] {
        publisher.publish(marked(&queue, &Message::new(body), delay)).await.unwrap();
    }
    let mut source = queue.source().await;
    assert_eq!(text(&one(&mut source).await), "short");
    assert_no_delivery(&mut source).await;
}

#[tokio::test]
async fn a_missing_tier_takes_nothing_until_it_is_declared() {
    let queue = queue("missing.tier", &[SHORT]).await;
    let publisher = queue.broker.publisher().await.unwrap();
    let outgoing = marked(&queue, &Message::new("waits"), SHORT);
    management::delete_queue(&outgoing.destination.routing_key);
    let error = publisher.publish(outgoing.clone()).await.unwrap_err();
    assert!(matches!(error, PublishError::Unroutable { .. }), "{error:?}");
    assert!(error.to_string().contains(&outgoing.destination.routing_key), "{error}");
    queue.broker.declare(&queue.subscription).await.unwrap();
    publisher.publish(outgoing).await.unwrap();
    assert_eq!(text(&one(&mut queue.source().await).await), "waits");
}

#[tokio::test]
async fn a_full_tier_refuses_until_there_is_room() {
    let queue = queue("full.tier", &[LONG]).await;
    refuses_until_there_is_room(&queue, marked(&queue, &Message::new("waits"), LONG)).await;
}

#[tokio::test]
async fn h21_full_dead_letters_refuse_until_there_is_room() {
    let queue = queue("full.dead", &[]).await;
    let letter = Outgoing::new(queue.broker.dead_letter(&queue.subscription), Message::new("given up"));
    refuses_until_there_is_room(&queue, letter).await;
}

async fn refuses_until_there_is_room(queue: &Queue, copy: Outgoing) {
    let publisher = queue.broker.publisher().await.unwrap();
    let full = json!({ "max-length": 1, "overflow": "reject-publish" });
    let policy = Policy::on(&copy.destination.routing_key, &full);
    // The broker accepts slightly more than the limit.
    let refused = until(&copy, &*publisher, |result| result.is_err()).await.unwrap_err();
    assert!(matches!(refused, PublishError::Refused { later: true, .. }), "{refused:?}");
    drop(policy);
    until(&copy, &*publisher, |result| result.is_ok()).await.unwrap();
}

type Outcome = Result<aftercommit_core::Receipt, PublishError>;

/// Publishes repeatedly until the result is the expected one.
async fn until(copy: &Outgoing, publisher: &dyn Publisher, accept: impl Fn(&Outcome) -> bool) -> Outcome {
    let started = Instant::now();
    loop {
        let result = publisher.publish(copy.clone()).await;
        if accept(&result) {
            return result;
        }
        assert!(started.elapsed() < PATIENCE, "{result:?}");
    }
}

#[tokio::test]
async fn a_tier_that_exists_with_other_settings_is_an_error_with_the_brokers_words() {
    let queue = queue("other.tier", &[LONG]).await;
    let tier = marked(&queue, &Message::new(""), LONG).destination.routing_key;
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
async fn headers_that_outgrow_a_frame_in_a_tier_arrive_whole_and_stop_nothing() {
    let queue = queue("big.header", &[SHORT]).await;
    let (publisher, mut source) = (queue.broker.publisher().await.unwrap(), queue.source().await);
    // Just below the default `frame_max` of 131,072 bytes, until the broker adds `x-death`.
    let trace = "x".repeat(130_900);
    let mut big = Message::new("big");
    big.headers.set("stacktrace", trace.as_str());
    publisher.publish(queue.broker.again(&queue.subscription, big, SHORT).unwrap()).await.unwrap();
    let delivery = one(&mut source).await;
    assert!(delivery.message.headers.get("stacktrace").and_then(HeaderValue::as_str) == Some(&trace));
    assert!(delivery.message.commands.get("x-death").is_some());
    queue.publish(["next"]).await;
    assert_eq!(text(&one(&mut source).await), "next");
    ack(delivery).await.unwrap();
}

#[tokio::test]
async fn headers_that_fill_a_frame_are_retried_and_dead_lettered_whole() {
    let queue = queue("full.frame", &[SHORT]).await;
    let (publisher, mut source) = (queue.broker.publisher().await.unwrap(), queue.source().await);
    // The default `frame_max` of 131,072 bytes, to the last byte.
    let trace = "x".repeat(131_072 - 8 - 14 - 4 - (1 + 5 + 1 + 4) - 1);
    let headers = entry(b"trace", b'S', &long(trace.as_bytes()));
    let routing_key = queue.subscription.source.clone().into_bytes();
    let raw = RawMessage { routing_key, headers, body: b"big".to_vec(), ..RawMessage::default() };
    RawPublisher::connect().publish("", &raw).unwrap();
    let first = one(&mut source).await;
    assert!(first.message.headers.get("trace").and_then(HeaderValue::as_str) == Some(&trace));

    publisher.publish(marked(&queue, &first.message, SHORT)).await.unwrap();
    let retried = one(&mut source).await;
    let diagnostics = Diagnostics::new(queue.subscription.consumer.clone(), FailureClass::Poison, "bad");
    publisher
        .publish(diagnostics.park(&retried.message, queue.broker.dead_letter(&queue.subscription)))
        .await
        .unwrap();
    let letter = one(&mut queue.broker.dead_letters(&queue.subscription).await.unwrap()).await;
    for copy in [&retried, &letter] {
        assert!(copy.message.headers.get("trace") == first.message.headers.get("trace"));
        assert_eq!(text(copy), "big");
    }
    assert_eq!(letter.message.headers.get(header::ERROR).and_then(HeaderValue::as_str), Some("bad"));

    let own = send(&*publisher, queue.destination(), Message::clone(&first.message)).await;
    assert!(matches!(own, Err(PublishError::TooLarge { .. })), "only copies may be repacked to fit");
}

#[tokio::test]
async fn a_body_that_only_claims_to_hold_headers_arrives_as_it_is() {
    let queue = queue("claimed", &[SHORT]).await;
    let mut message = Message::new("no table");
    message.headers.set("aftercommit-headers-in-body", HeaderValue::Bool(true));
    send(&*queue.broker.publisher().await.unwrap(), queue.destination(), message).await.unwrap();
    assert_eq!(text(&one(&mut queue.source().await).await), "no table");
}
