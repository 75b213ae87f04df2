//! The shared server, and names that no other run uses.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::HEADER_PREFIX;
use aftercommit_core::{
    Broker, Delivery, Destination, HeaderValue, Headers, Message, Publisher, Source, Subscription,
};
use aftercommit_rabbitmq::{Config, QueueType};
pub(crate) use test_support::broker::{ack, body as text, send, subscription, take, take_one, unique};
use tokio::time::timeout;

use crate::management;

/// How long anything may take before a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a test waits for something that must not arrive.
pub(crate) const QUIET: Duration = Duration::from_millis(300);

pub(crate) fn config() -> Config {
    let management = test_servers::services::rabbitmq::management_url().expect("AFTERCOMMIT_PORT_BASE");
    plain_config().with_management(&management).unwrap()
}

/// Without the management API, so policies are invisible.
pub(crate) fn plain_config() -> Config {
    long_timeouts(Config::new(&test_servers::services::rabbitmq::url().unwrap()).unwrap())
}

/// Timeouts that suit a busy machine, but short enough that one stuck connection does not time out the test.
pub(crate) fn long_timeouts(config: Config) -> Config {
    let config = config.with_connect_timeout(TIMEOUT / 3).unwrap();
    config.with_publish_deadline(TIMEOUT).unwrap()
}

pub(crate) async fn broker(config: Config) -> Arc<dyn Broker> {
    aftercommit_rabbitmq::connect(config).await.unwrap_or_else(|error| {
        panic!("{error}\nThe tests need RabbitMQ: start it with `cargo xtask services up rabbitmq`")
    })
}

/// A declared queue without bindings, reached through the default exchange.
pub(crate) struct Queue {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) subscription: Subscription,
}

impl Queue {
    pub(crate) async fn new(label: &str) -> Self {
        Self::with(config(), label, None).await
    }

    pub(crate) async fn classic(label: &str) -> Self {
        Self::with(config().with_queue_type(QueueType::Classic), label, None).await
    }

    pub(crate) async fn with(config: Config, label: &str, prefetch: Option<u16>) -> Self {
        let mut subscription = subscription(label);
        subscription.prefetch = prefetch;
        Self::declared(config, subscription).await
    }

    pub(crate) async fn declared(config: Config, subscription: Subscription) -> Self {
        let queue = Self::of(broker(config).await, subscription);
        queue.broker.declare(&queue.subscription).await.unwrap();
        queue
    }

    /// A source that an operator declared with these arguments, without tiers or a dead-letter queue.
    pub(crate) async fn existing(config: Config, arguments: &serde_json::Value, prefetch: u16) -> Self {
        let subscription = subscription("existing").with_prefetch(prefetch).unwrap();
        management::queue(&subscription.source, arguments);
        Self::of(broker(config).await, subscription)
    }

    /// For a source that the test declared itself.
    pub(crate) fn of(broker: Arc<dyn Broker>, subscription: Subscription) -> Self {
        Self { broker, subscription }
    }

    pub(crate) fn destination(&self) -> Destination {
        Destination::new("").with_routing_key(&self.subscription.source)
    }

    pub(crate) async fn source(&self) -> Box<dyn Source> {
        self.broker.source(&self.subscription).await.unwrap()
    }

    pub(crate) async fn publisher(&self) -> Box<dyn Publisher> {
        self.broker.publisher().await.unwrap()
    }

    pub(crate) async fn publish(&self, bodies: impl IntoIterator<Item = impl ToString>) {
        let publisher = self.publisher().await;
        for body in bodies {
            send(&*publisher, self.destination(), Message::new(body.to_string())).await.unwrap();
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let Self { broker, subscription } = self;
        let tiers = subscription.retry.tiers().into_iter();
        let tiers = tiers.filter_map(|tier| broker.again(subscription, Message::default(), tier));
        let queues = [subscription.source.clone(), broker.dead_letter(subscription).routing_key]
            .into_iter()
            .chain(tiers.map(|outgoing| outgoing.destination.routing_key))
            .map(|queue| format!("queues/%2f/{queue}"));
        let exchanges = subscription.bindings.iter().map(|bound| format!("exchanges/%2f/{}", bound.from));
        management::delete_all(queues.chain(exchanges).collect());
    }
}

pub(crate) async fn assert_no_delivery(source: &mut Box<dyn Source>) {
    if let Ok(batch) = timeout(QUIET, source.recv(1)).await {
        panic!("unexpected delivery: {batch:?}");
    }
}

/// A message with a binary key and body, properties, and headers of several types.
pub(crate) fn full_message() -> Message {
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

/// The fields that a retry copy or a dead letter must preserve: all but the diagnostics and the route.
pub(crate) fn preserved_fields(delivery: &Delivery) -> String {
    let mut message = Message::clone(&delivery.message);
    message.headers.retain(|name, _| !name.starts_with(HEADER_PREFIX));
    (message.commands, message.origin) = Default::default();
    format!("{message:?}")
}
