//! Helpers shared by these tests.

use std::sync::Arc;

use aftercommit_core::{
    Broker, Delivery, Destination, Message, Outgoing, PublishError, Receipt, Settled, Source, Subscription,
};
use aftercommit_rocketmq::Config;
use test_servers::services::rocketmq::{self, Node, NodeOptions};
pub(crate) use test_support::broker::{take, take_one};
pub(crate) use test_support::until::{TIMEOUT, until};
use tokio::task::block_in_place;

/// The shared server's URL, with more query keys.
pub(crate) fn shared_url(query: &str) -> String {
    format!("{}&{query}", rocketmq::url().unwrap())
}

pub(crate) fn node(options: NodeOptions<'_>) -> Node {
    // A broker that has just started can take over 200 ms for a publish, and would then refuse those behind it.
    let broker_config = &format!("brokerFastFailureEnable=false\n{}", options.broker_config);
    block_in_place(|| Node::start(NodeOptions { broker_config, ..options })).unwrap()
}

/// Runs a command on the shared server.
pub(crate) fn mqadmin(command: &str) {
    block_in_place(|| rocketmq::operator()?.mqadmin(command)).unwrap();
}

pub(crate) async fn connect(url: &str) -> Arc<dyn Broker> {
    let config = Config::new(url).and_then(|config| config.with_publish_deadline(TIMEOUT)).unwrap();
    let connected = aftercommit_rocketmq::connect(config).await;
    connected.unwrap_or_else(|error| panic!("{error}; `cargo xtask services up` starts the shared server"))
}

/// A subscription of `billing` to a new topic.
pub(crate) fn subscription() -> Subscription {
    Subscription::new("billing", format!("test-{}", uuid::Uuid::new_v4().simple()))
        .unwrap()
        .unordered()
        .failures_at_broker()
}

pub(crate) async fn declared(url: &str) -> (Arc<dyn Broker>, Subscription) {
    let (broker, subscription) = (connect(url).await, subscription());
    broker.declare(&subscription).await.unwrap();
    (broker, subscription)
}

pub(crate) async fn publish(
    broker: &dyn Broker,
    to: Destination,
    message: Message,
) -> Result<Receipt, PublishError> {
    broker.publisher().await.unwrap().publish(Outgoing::new(to, message)).await
}

pub(crate) async fn send(broker: &dyn Broker, to: &Subscription, message: Message) {
    publish(broker, Destination::new(&to.source), message).await.unwrap();
}

pub(crate) async fn ack(delivery: Delivery) -> Settled {
    test_support::broker::ack(delivery).await.unwrap()
}

/// Receives and acknowledges one message.
pub(crate) async fn consume(source: &mut Box<dyn Source>) -> Arc<Message> {
    let delivery = take_one(source).await;
    let message = Arc::clone(&delivery.message);
    assert_eq!(ack(delivery).await, Settled::Confirmed);
    message
}

pub(crate) fn body(message: &Message) -> String {
    String::from_utf8_lossy(message.body.as_deref().unwrap()).into_owned()
}

pub(crate) async fn findings(broker: &dyn Broker, subscription: &Subscription) -> String {
    let found = broker.check(subscription).await.unwrap();
    found.iter().map(|finding| format!("{:?} {finding}\n", finding.severity)).collect()
}
