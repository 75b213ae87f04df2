//! The shared server, and names that no other run uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use aftercommit_core::{Broker, Delivery, Destination, Message, Source, Subscription};
use aftercommit_kafka::Config;
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::OwnedMessage;
use rdkafka::{Offset, TopicPartitionList};
use test_servers::services::kafka::Operator;
pub(crate) use test_support::broker::{
    TIMEOUT, ack, body, only_finding, refused, send, subscription, take, take_one, unique, until_down_with,
    until_up,
};
use test_support::kafka::server::with_long_timeouts;
pub(crate) use test_support::until::until;
use tokio::task::spawn_blocking;

/// Long enough that a busy machine does not expire a member. Members notice each other within a quarter of it.
const SESSION: Duration = Duration::from_secs(20);

const SETUP_HINT: &str = "The tests need Kafka: start it with `cargo xtask services up kafka`";

pub(crate) fn config() -> Config {
    let url = test_servers::services::kafka::url().expect("AFTERCOMMIT_PORT_BASE");
    let config = with_long_timeouts(Config::new(&url).expect("invalid shared server URL"));
    config.with_session_timeout(SESSION).expect("the session timeout should be valid")
}

/// The configuration for another node, a proxy or a mock cluster.
pub(crate) fn config_at(bootstrap: &str) -> Config {
    with_long_timeouts(Config::new(&format!("kafka://{bootstrap}")).unwrap())
}

pub(crate) async fn broker(config: Config) -> Arc<dyn Broker> {
    aftercommit_kafka::connect(config).await.unwrap_or_else(|error| panic!("{error}\n{SETUP_HINT}"))
}

/// Runs a blocking operation with the operator.
pub(crate) async fn operate<T: Send + 'static>(
    operation: impl FnOnce(&Operator) -> test_servers::Result<T> + Send + 'static,
) -> T {
    static OPERATOR: OnceLock<Operator> = OnceLock::new();
    spawn_blocking(move || {
        let bootstrap = test_servers::services::kafka::bootstrap().expect("AFTERCOMMIT_PORT_BASE");
        operation(OPERATOR.get_or_init(|| Operator::at(&bootstrap, TIMEOUT).expect(SETUP_HINT)))
    })
    .await
    .unwrap()
    .unwrap_or_else(|error| panic!("{error}\n{SETUP_HINT}"))
}

/// Like [`operate`], and passes a copy of `name` to the operation.
pub(crate) async fn operate_on<T: Send + 'static>(
    name: &str,
    operation: impl FnOnce(&Operator, &str) -> test_servers::Result<T> + Send + 'static,
) -> T {
    let name = name.to_owned();
    operate(move |operator| operation(operator, &name)).await
}

/// Connects, and declares a new subscription.
pub(crate) async fn declared(config: Config, label: &str) -> (Arc<dyn Broker>, Subscription) {
    let broker = broker(config).await;
    let subscription = subscription(label);
    broker.declare(&subscription).await.unwrap();
    (broker, subscription)
}

/// A topic created by the operator, and deleted at the end of the test.
pub(crate) struct Topic(pub(crate) String);

impl Topic {
    pub(crate) async fn new(
        label: &str,
        partitions: i32,
        settings: &'static [(&'static str, &'static str)],
    ) -> Self {
        let name = unique(label);
        operate_on(&name, move |operator, name| operator.create_topic(name, partitions, settings)).await;
        Self(name)
    }

    pub(crate) fn to(&self) -> Destination {
        Destination::new(&self.0)
    }

    pub(crate) async fn delete(self) {
        operate(move |operator| operator.delete_topic(&self.0)).await;
    }
}

pub(crate) fn dead(subscription: &Subscription) -> String {
    format!("{}.tester.dead", subscription.source)
}

/// The retry topics of a subscription with the default policy.
pub(crate) fn retries(subscription: &Subscription) -> Vec<String> {
    let suffixes = ["", ".30s", ".5min", ".30min"];
    suffixes.map(|suffix| format!("{}.tester.retry{suffix}", subscription.source)).to_vec()
}

/// Deletes what was declared.
pub(crate) async fn clean_up(subscription: &Subscription) {
    let mut topics = retries(subscription);
    topics.extend([subscription.source.clone(), dead(subscription)]);
    delete_topics(topics).await;
}

pub(crate) async fn delete_topics(topics: Vec<String>) {
    operate(move |operator| topics.iter().try_for_each(|topic| operator.delete_topic(topic))).await;
}

/// The records of a partition from its beginning, as rdkafka returns them.
pub(crate) async fn records(topic: &str, partition: i32, count: usize) -> Vec<OwnedMessage> {
    let bootstrap = test_servers::services::kafka::bootstrap().unwrap();
    let topic = topic.to_owned();
    spawn_blocking(move || {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", bootstrap).set("group.id", "tests-read-by-assignment");
        let consumer: BaseConsumer = client.set("enable.auto.commit", "false").create().unwrap();
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(&topic, partition, Offset::Beginning).unwrap();
        consumer.assign(&assignment).unwrap();
        let read = || consumer.poll(TIMEOUT).expect("too few records").unwrap().detach();
        (0..count).map(|_| read()).collect()
    })
    .await
    .unwrap()
}

/// Counts the records with a separate client.
pub(crate) async fn count(topic: &str) -> i64 {
    let ends = operate_on(topic, Operator::ends).await;
    ends.values().map(|ends| ends.end - ends.first).sum()
}

/// The committed offset of each partition of the source.
pub(crate) async fn committed(subscription: &Subscription) -> BTreeMap<i32, i64> {
    operate_on(&subscription.source, |operator, name| operator.committed(&format!("{name}.tester"), name))
        .await
}

/// Receives the next delivery, checks its body and acknowledges it.
pub(crate) async fn consume(source: &mut Box<dyn Source>, expected: &str) {
    let delivery = take_one(source).await;
    assert_eq!(body(&delivery), expected);
    ack(delivery).await.unwrap();
}

/// The partition and offset.
pub(crate) fn position(delivery: &Delivery) -> (u32, u32) {
    let (partition, offset) = delivery.message.origin.position.as_ref().unwrap().split_once('/').unwrap();
    (partition.parse().unwrap(), offset.parse().unwrap())
}

/// Publishes each body in a batch of its own.
pub(crate) async fn publish_to(broker: &dyn Broker, topic: &str, partition: u16, bodies: &[&'static str]) {
    let publisher = broker.publisher().await.unwrap();
    for body in bodies {
        let to = Destination::new(topic).with_routing_key(partition.to_string());
        send(&*publisher, to, Message::new(*body)).await.unwrap();
    }
}
