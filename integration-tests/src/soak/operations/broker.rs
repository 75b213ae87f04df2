//! A private broker in the mode that keeps each key's order across instances.

use std::any::Any;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use aftercommit_conformance::proxy::{Direction, Pattern, Proxy, Trigger};
use aftercommit_core::{Destination, FailureStorage, Message, Outgoing, Publisher, Subscription};
use serde_json::json;
use xtask::services::rabbitmq;

use crate::node::{self, Private};
use crate::products::connect;
use crate::soak::{CONSUMER, Product};

const PARTITIONS: usize = 6;

pub(super) struct OrderedBroker {
    pub(super) product: Product,
    failures: FailureStorage,
    /// The URL for declaring and publishing.
    direct_url: String,
    /// The URL through the proxy, which sees everything that the instances send.
    pub(super) instance_url: String,
    proxy: Proxy,
    node: Box<dyn Any + Send + Sync>,
}

impl OrderedBroker {
    pub(super) async fn start(product: Product, failures: FailureStorage) -> Self {
        // The URL, its port, and the proxy's own and upstream ports.
        let (url, port, (advertised, upstream), node): (_, _, _, Box<dyn Any + Send + Sync>) = match product {
            Product::RabbitMq => {
                let node = node::rabbitmq("").await;
                (node.amqp_url(), node.amqp_port(), (0, node.amqp_port()), Box::new(node))
            }
            Product::Kafka => {
                let node = node::kafka("").await;
                let (url, listener) =
                    (format!("kafka://{}?partitions={PARTITIONS}", node.bootstrap()), node.proxied()[0]);
                let address: SocketAddr = node.bootstrap().parse().expect("an address");
                (url, address.port(), (listener.advertised, listener.port), Box::new(node))
            }
            Product::Pulsar => {
                let node = node::pulsar("").await;
                let url = format!("{}&partitions={PARTITIONS}&subscription_type=failover", node.url());
                let listener = node.proxied()[0];
                (url, node.port(), (listener.advertised, listener.port), Box::new(node))
            }
            Product::RocketMq => {
                let node = node::rocketmq("").await;
                (format!("{}&fifo=true", node.url()), node.port(), (0, node.port()), Box::new(node))
            }
        };
        let proxy = Proxy::start_on(advertised, (Ipv4Addr::LOCALHOST, upstream).into()).expect("a free port");
        let instance_url = url.replacen(&format!(":{port}"), &format!(":{}", proxy.addr().port()), 1);
        Self { product, failures, direct_url: url, instance_url, proxy, node }
    }

    pub(super) fn stores_failures(&self) -> bool {
        self.failures == FailureStorage::Database
    }

    /// Creates a source, and returns a publisher that bypasses the proxy.
    pub(super) async fn declare(&self, source: &str) -> Box<dyn Publisher> {
        if let Some(node) = self.node.downcast_ref::<Private<rabbitmq::Node>>() {
            let (queue, arguments) =
                (source.to_owned(), json!({"x-queue-type": "quorum", "x-single-active-consumer": true}));
            node.call(move |node| node.operator().create_queue(&queue, &arguments)).await;
        }
        let broker = connect(&self.direct_url).await.expect("a running broker");
        let mut subscription = Subscription::new(CONSUMER, source).expect("valid names");
        subscription.failures = self.failures;
        broker.declare(&subscription).await.expect("a new source");
        broker.publisher().await.expect("a publisher")
    }

    /// Whether the publisher chooses the partition. Otherwise any key may share a queue with the slow one.
    pub(super) const fn has_numbered_partitions(&self) -> bool {
        matches!(self.product, Product::Kafka | Product::Pulsar)
    }

    pub(super) fn partitions(&self, source: &str) -> Vec<Destination> {
        match self.product {
            Product::RabbitMq => vec![Destination::new("").with_routing_key(source)],
            Product::RocketMq => vec![Destination::new(source); PARTITIONS],
            Product::Kafka | Product::Pulsar => (0..PARTITIONS)
                .map(|partition| Destination::new(source).with_routing_key(partition.to_string()))
                .collect(),
        }
    }

    /// The number of keys. On RocketMQ the key chooses the queue, so each key's progress is checked.
    pub(super) const fn keys(&self) -> usize {
        if matches!(self.product, Product::RocketMq) { PARTITIONS } else { 3 * PARTITIONS }
    }

    /// How long the broker keeps a killed instance's messages from the others: the default session timeout or invisible time.
    pub(super) const fn failure_detection(&self) -> Duration {
        Duration::from_secs(match self.product {
            Product::RabbitMq | Product::Pulsar => 0,
            Product::Kafka => 10,
            Product::RocketMq => 30,
        })
    }

    /// Fires when an instance sends this body to the broker, whatever the destination.
    pub(super) fn detect_publish(&self, body: &str) -> Trigger {
        self.proxy.cut_after(Direction::ToServer, Pattern::bytes(body.as_bytes().to_vec()))
    }

    /// Publishes as an instance would, to show that the trigger detects it.
    pub(super) async fn check_detection(&self, source: &str, body: &str, trigger: &Trigger) {
        let broker = connect(&self.instance_url).await.expect("a running broker");
        let publisher = broker.publisher().await.expect("a publisher");
        let message = Message::new(body.to_owned()).with_id("control").with_key("control");
        let publish = async {
            // The trigger cuts the connection, so either result is possible.
            let _ = publisher.publish(Outgoing::new(self.partitions(source).remove(0), message)).await;
            tokio::time::timeout(Duration::from_secs(10), trigger.fired())
                .await
                .expect("the proxy detects a publish");
        };
        tokio::select! {
            () = publish => {}
            () = trigger.fired() => {}
        }
    }
}
