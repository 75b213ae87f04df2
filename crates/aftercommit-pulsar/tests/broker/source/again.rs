//! Retries, which reach only the consumer that failed.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::{
    Broker, Delivery, Destination, HeaderValue, Message, Outgoing, Publisher, Source, Subscription,
};
use aftercommit_pulsar::{Config, Pulsar, SubscriptionType};
use futures_util::future::join_all;

use super::delayed::now;
use crate::support::{
    KINDS, Topic, ack, ack_all, all_within, many, number, numbers, timed, until, until_down, until_up,
};

const DELAY: Duration = Duration::from_secs(3);
const MIN_DELAY_MS: i64 = 3000;
const LONG_DELAY: Duration = Duration::from_secs(600);
const QUIET: Duration = Duration::from_millis(700);

/// One of several consumers of a topic.
struct Consumer {
    broker: Pulsar,
    subscription: Subscription,
    publisher: Box<dyn Publisher>,
}

impl Consumer {
    async fn new(topic: &Topic, name: &str, config: Config) -> Self {
        let broker = Pulsar::connect(config).await.unwrap();
        let subscription = Subscription::new(name, &topic.name).unwrap();
        broker.declare(&subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        Self { broker, subscription, publisher }
    }

    async fn source(&self) -> Box<dyn Source> {
        self.broker.source(&self.subscription).await.unwrap()
    }

    async fn publish(&self, message: Message) {
        let to = Destination::new(&self.subscription.source);
        timed(self.publisher.publish(Outgoing::new(to, message))).await.unwrap();
    }

    async fn publish_retry(&self, message: Message, after: Duration) {
        let outgoing = self.broker.again(&self.subscription, message, after).expect("no retry tier");
        timed(self.publisher.publish(outgoing)).await.unwrap();
    }

    /// Retries a message as the inbox consumer does.
    async fn defer(&self, delivery: Delivery, after: Duration) {
        self.publish_retry((*delivery.message).clone(), after).await;
        ack(delivery).await.unwrap();
    }
}

async fn take(source: &mut Box<dyn Source>) -> Delivery {
    many(source, 1).await.remove(0)
}

/// Independent of the order in which the client library sends properties.
fn properties(message: &Message) -> BTreeMap<&str, &HeaderValue> {
    message.headers.iter().collect()
}

/// Also covers H26: on every subscription type, and never early.
#[tokio::test]
async fn a_message_comes_again_at_its_time_to_its_consumer_alone() {
    join_all(KINDS.map(check_retry)).await;
}

async fn check_retry(kind: SubscriptionType) {
    let topic = Topic::new("again", None).await;
    let consumer = Consumer::new(&topic, "tester", topic.config().with_subscription_type(kind)).await;
    let other = Consumer::new(&topic, "other", topic.config()).await;
    let (mut source, mut others) = (consumer.source().await, other.source().await);
    let mut sent = Message::new("1").with_id("evt-1").with_type("order.created").with_key("order-1");
    sent.headers.append("foreign", "größe");
    consumer.publish(sent).await;
    let first = take(&mut source).await;
    let message = (*first.message).clone();
    assert_eq!(message.origin.destination, topic.name);

    // Other messages proceed while one waits for longer than a busy machine needs for this test.
    consumer.publish_retry(Message::new("99"), LONG_DELAY).await;
    for other in [10, 12] {
        consumer.publish(Message::new(other.to_string())).await;
        let next = take(&mut source).await;
        assert_eq!(number(&next), other, "{kind:?}");
        ack(next).await.unwrap();
    }

    let mut failing = first;
    for delay in [DELAY, Duration::ZERO, DELAY] {
        let began = now();
        consumer.defer(failing, delay).await;
        failing = take(&mut source).await;
        assert!(delay.is_zero() || now() - began >= MIN_DELAY_MS, "{kind:?}: after {} ms", now() - began);
        let again = &failing.message;
        assert_eq!((&again.body, &again.key, &again.id), (&message.body, &message.key, &message.id));
        assert_eq!((properties(again), &again.event_type), (properties(&message), &message.event_type));
        assert_eq!(again.origin.destination, format!("{}.tester.retry", topic.name));
    }
    ack(failing).await.unwrap();
    assert_eq!(numbers(&many(&mut others, 3).await), [1, 10, 12].into());
    assert!(all_within(&mut others, QUIET).await.is_empty());
    assert!(all_within(&mut source, QUIET).await.is_empty());
    source.close().await.unwrap();
    topic.until_entries(0).await;
}

#[tokio::test]
async fn what_waits_when_a_member_dies_comes_to_another_or_to_the_next_one() {
    futures_util::future::join(check_member_crash(true), check_member_crash(false)).await;
}

async fn check_member_crash(has_other_member: bool) {
    let topic = Topic::new("waiting", None).await;
    let way = topic.server.way().unwrap();
    let dying = Consumer::new(&topic, "tester", way.config()).await;
    let source = dying.source().await;
    let another = if has_other_member { Some(topic.source(50).await) } else { None };
    let began = now();
    join_all((0..20).map(|number| dying.publish_retry(Message::new(number.to_string()), DELAY))).await;
    way.proxies()[0].refuse();
    way.proxies()[0].cut();
    drop((dying, source));
    let mut source = match another {
        Some(source) => source,
        None => topic.source(50).await,
    };
    let received = many(&mut source, 20).await;
    assert!(now() - began >= MIN_DELAY_MS, "redelivered after only {} ms", now() - began);
    assert_eq!(numbers(&received), (0..20).collect());
    for result in ack_all(received).await {
        result.unwrap();
    }
    source.close().await.unwrap();
    assert!(all_within(&mut topic.source(50).await, QUIET).await.is_empty(), "unexpected redelivery");
}

#[tokio::test]
async fn the_prefetch_is_one_for_both_topics_and_closing_tells_both_what_is_settled() {
    let topic = Topic::new("both", None).await;
    let consumer = Consumer::new(&topic, "tester", topic.config()).await;
    topic.publish(0..10).await;
    let again = |number: usize| consumer.publish_retry(Message::new(number.to_string()), Duration::ZERO);
    join_all((10..20).map(again)).await;
    let mut source = topic.source(7).await;
    let mut out = many(&mut source, 7).await;
    assert!(all_within(&mut source, QUIET).await.is_empty());
    let mut seen = numbers(&out);
    while seen.len() < 20 {
        ack(out.remove(0)).await.unwrap();
        out.extend(many(&mut source, 1).await);
        seen.extend(numbers(&out));
    }
    let acks = tokio::spawn(ack_all(out));
    tokio::task::yield_now().await;
    source.close().await.unwrap();
    for result in acks.await.unwrap() {
        result.unwrap();
    }
    assert!(all_within(&mut topic.source(7).await, QUIET).await.is_empty());
}

#[tokio::test]
async fn a_retry_topic_that_is_missing_is_named_and_the_other_is_read_on() {
    let topic = Topic::new("unretried", None).await;
    let mut source = topic.source(10).await;
    let health = source.health();
    topic.operate(|operator, name| operator.delete_topic(&format!("{name}.tester.retry"))).await;
    until_down(&health).await;
    until("health to report the missing topic", async || {
        health
            .reason()
            .is_some_and(|reason| reason.contains(".tester.retry") && reason.contains("does not exist"))
    })
    .await;
    topic.publish(0..3).await;
    assert_eq!(numbers(&many(&mut source, 3).await), (0..3).collect());
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    assert!(broker.source(&topic.subscription(10)).await.is_err(), "the topic was created");
    broker.declare(&topic.subscription(10)).await.unwrap();
    until_up(&health).await;
}

#[tokio::test]
async fn with_failures_in_the_database_the_retry_topic_is_read_while_it_exists() {
    let topic = Topic::new("optional", None).await;
    let config = topic.config().with_partitions_refresh(Duration::from_millis(200)).unwrap();
    let old = Consumer::new(&topic, "tester", config).await;
    let subscription = old.subscription.clone().failures_in_database();
    old.publish_retry(Message::new("0"), Duration::ZERO).await;
    let findings = old.broker.diagnose(&subscription).await.unwrap();
    assert!(findings.iter().any(|finding| finding.what.contains("its backlog is 1")), "{findings:?}");
    let mut source = old.broker.source(&subscription).await.unwrap();
    ack(many(&mut source, 1).await.remove(0)).await.unwrap();
    drop(old.publisher);

    topic.operate(|operator, name| operator.delete_topic(&format!("{name}.tester.retry"))).await;
    assert!(all_within(&mut source, QUIET).await.is_empty());
    topic.publish(1..2).await;
    ack(many(&mut source, 1).await.remove(0)).await.unwrap();
    assert_eq!(source.health().reason(), None);
    assert_eq!(old.broker.check(&subscription).await.unwrap(), []);

    let rolled_back = Consumer::new(&topic, "tester", topic.config()).await;
    rolled_back.publish_retry(Message::new("2"), Duration::ZERO).await;
    assert_eq!(number(&many(&mut source, 1).await[0]), 2);
    source.close().await.unwrap();
}
