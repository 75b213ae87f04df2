//! Retries, which reach only the consumer that failed.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::{
    Broker, Delivery, Destination, HeaderValue, Message, Outgoing, Publisher, Source, Subscription,
};
use aftercommit_pulsar::{Config, Pulsar, SubscriptionType};
use futures_util::future::join_all;
use test_support::pulsar::server::route_config;

use super::delayed::now;
use crate::support::{
    QUIET, SUBSCRIPTION_TYPES, TIMEOUT, Topic, ack, ack_all, disconnect, number, numbers, take, take_one,
    take_until_idle, until, until_down, until_up, with_timeout,
};

const DELAY: Duration = Duration::from_secs(3);
const MIN_DELAY_MS: i64 = 3000;
const LONG_DELAY: Duration = Duration::from_secs(600);

/// One of several consumers of a topic.
struct Consumer {
    broker: Pulsar,
    subscription: Subscription,
    publisher: Box<dyn Publisher>,
}

impl Consumer {
    async fn new(topic: &Topic, name: &str, config: Config) -> Self {
        let broker = Pulsar::connect(config).await.unwrap();
        let subscription = Subscription::new(name, &topic.name).unwrap().unordered().failures_at_broker();
        broker.declare(&subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        Self { broker, subscription, publisher }
    }

    async fn source(&self) -> Box<dyn Source> {
        self.broker.source(&self.subscription).await.unwrap()
    }

    async fn publish(&self, message: Message) {
        let to = Destination::new(&self.subscription.source);
        with_timeout(self.publisher.publish(Outgoing::new(to, message))).await.unwrap();
    }

    async fn publish_retry(&self, message: Message, after: Duration) {
        let outgoing = self.broker.again(&self.subscription, message, after).expect("no retry tier");
        with_timeout(self.publisher.publish(outgoing)).await.unwrap();
    }

    /// Retries a message as the inbox consumer does.
    async fn defer(&self, delivery: Delivery, after: Duration) {
        self.publish_retry((*delivery.message).clone(), after).await;
        ack(delivery).await.unwrap();
    }
}

/// Independent of the order in which the client library sends properties.
fn properties(message: &Message) -> BTreeMap<&str, &HeaderValue> {
    message.headers.iter().collect()
}

/// On every subscription type, and never early.
#[tokio::test]
async fn retry_is_delivered_when_due_and_only_to_its_consumer() {
    join_all(SUBSCRIPTION_TYPES.map(check_retry)).await;
}

async fn check_retry(kind: SubscriptionType) {
    let topic = Topic::new("again", None).await;
    let consumer = Consumer::new(&topic, "tester", topic.config().with_subscription_type(kind)).await;
    let other = Consumer::new(&topic, "other", topic.config()).await;
    let (mut source, mut others) = (consumer.source().await, other.source().await);
    let mut sent = Message::new("1").with_id("evt-1").with_type("order.created").with_key("order-1");
    sent.headers.append("foreign", "größe");
    consumer.publish(sent).await;
    let first = take_one(&mut source).await;
    let message = (*first.message).clone();
    assert_eq!(message.origin.destination, topic.name);

    // Other messages proceed while one waits for longer than a busy machine needs for this test.
    consumer.publish_retry(Message::new("99"), LONG_DELAY).await;
    for other in [10, 12] {
        consumer.publish(Message::new(other.to_string())).await;
        let next = take_one(&mut source).await;
        assert_eq!(number(&next), other, "{kind:?}");
        ack(next).await.unwrap();
    }

    let mut failing = first;
    for delay in [DELAY, Duration::ZERO, DELAY] {
        let started_at = now();
        consumer.defer(failing, delay).await;
        failing = take_one(&mut source).await;
        assert!(
            delay.is_zero() || now() - started_at >= MIN_DELAY_MS,
            "{kind:?}: after {} ms",
            now() - started_at
        );
        let retried = &failing.message;
        assert_eq!((&retried.body, &retried.key, &retried.id), (&message.body, &message.key, &message.id));
        assert_eq!((properties(retried), &retried.event_type), (properties(&message), &message.event_type));
        assert_eq!(retried.origin.destination, format!("{}.tester.retry", topic.name));
    }
    ack(failing).await.unwrap();
    assert_eq!(numbers(&take(&mut others, 3).await), [1, 10, 12].into());
    assert!(take_until_idle(&mut others, QUIET).await.is_empty());
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    source.close().await.unwrap();
    topic.until_entries(0).await;
}

#[tokio::test]
async fn waiting_retries_survive_a_consumer_crash() {
    futures_util::future::join(check_member_crash(true), check_member_crash(false)).await;
}

async fn check_member_crash(has_other_member: bool) {
    let topic = Topic::new("waiting", None).await;
    let route = topic.server.route().unwrap();
    let crashing = Consumer::new(&topic, "tester", route_config(&route)).await;
    let source = crashing.source().await;
    let another = if has_other_member { Some(topic.source(50).await) } else { None };
    let started_at = now();
    join_all((0..20).map(|number| crashing.publish_retry(Message::new(number.to_string()), DELAY))).await;
    disconnect(&route);
    drop((crashing, source));
    let mut source = match another {
        Some(source) => source,
        None => topic.source(50).await,
    };
    let received = take(&mut source, 20).await;
    assert!(now() - started_at >= MIN_DELAY_MS, "redelivered after only {} ms", now() - started_at);
    assert_eq!(numbers(&received), (0..20).collect());
    for result in ack_all(received).await {
        result.unwrap();
    }
    source.close().await.unwrap();
    assert!(take_until_idle(&mut topic.source(50).await, QUIET).await.is_empty(), "unexpected redelivery");
}

#[tokio::test]
async fn source_and_retry_topics_share_the_prefetch_and_close_flushes_both() {
    let topic = Topic::new("both", None).await;
    let consumer = Consumer::new(&topic, "tester", topic.config()).await;
    topic.publish(0..10).await;
    let publish_retry =
        |number: usize| consumer.publish_retry(Message::new(number.to_string()), Duration::ZERO);
    join_all((10..20).map(publish_retry)).await;
    let mut source = topic.source(7).await;
    let mut in_flight = take(&mut source, 7).await;
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    let mut seen = numbers(&in_flight);
    while seen.len() < 20 {
        ack(in_flight.remove(0)).await.unwrap();
        in_flight.extend(take(&mut source, 1).await);
        seen.extend(numbers(&in_flight));
    }
    let acks = tokio::spawn(ack_all(in_flight));
    tokio::task::yield_now().await;
    source.close().await.unwrap();
    for result in acks.await.unwrap() {
        result.unwrap();
    }
    assert!(take_until_idle(&mut topic.source(7).await, QUIET).await.is_empty());
}

#[tokio::test]
async fn missing_retry_topic_is_reported_while_the_source_is_still_read() {
    let topic = Topic::new("unretried", None).await;
    let mut source = topic.source(10).await;
    let health = source.health();
    topic.operate(|operator, name| operator.delete_topic(&format!("{name}.tester.retry"))).await;
    until_down(&health).await;
    until("health to report the missing topic", TIMEOUT, async || {
        health
            .reason()
            .is_some_and(|reason| reason.contains(".tester.retry") && reason.contains("does not exist"))
    })
    .await;
    topic.publish(0..3).await;
    assert_eq!(numbers(&take(&mut source, 3).await), (0..3).collect());
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    assert!(broker.source(&topic.subscription(10)).await.is_err(), "the topic was created");
    broker.declare(&topic.subscription(10)).await.unwrap();
    until_up(&health).await;
}

#[tokio::test]
async fn retry_topic_is_optional_with_failures_in_the_database() {
    let topic = Topic::new("optional", None).await;
    let config = topic.config().with_partitions_refresh(Duration::from_millis(200)).unwrap();
    let old = Consumer::new(&topic, "tester", config).await;
    let subscription = old.subscription.clone().failures_in_database();
    old.publish_retry(Message::new("0"), Duration::ZERO).await;
    let findings = old.broker.diagnose(&subscription).await.unwrap();
    assert!(findings.iter().any(|finding| finding.what.contains("its backlog is 1")), "{findings:?}");
    let mut source = old.broker.source(&subscription).await.unwrap();
    ack(take_one(&mut source).await).await.unwrap();
    drop(old.publisher);

    topic.operate(|operator, name| operator.delete_topic(&format!("{name}.tester.retry"))).await;
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    topic.publish(1..2).await;
    ack(take_one(&mut source).await).await.unwrap();
    assert_eq!(source.health().reason(), None);
    assert_eq!(old.broker.check(&subscription).await.unwrap(), []);

    let rolled_back = Consumer::new(&topic, "tester", topic.config()).await;
    rolled_back.publish_retry(Message::new("2"), Duration::ZERO).await;
    assert_eq!(number(&take(&mut source, 1).await[0]), 2);
    source.close().await.unwrap();
}
