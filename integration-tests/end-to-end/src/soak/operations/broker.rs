//! A private broker in the mode that keeps each key's order across instances.

use std::time::Duration;

use aftercommit_conformance::driver::proxy::{Direction, Pattern, Trigger};
use aftercommit_core::{Destination, FailureStorage, Message, Outgoing, Publisher, Subscription};
use serde_json::json;

use crate::CONSUMER;
use crate::driver::broker::{Node, PARTITIONS, PrivateBroker, Product};
use crate::products::connect;

pub(crate) struct OrderedBroker {
    product: Product,
    failures: FailureStorage,
    /// The URL for declaring and publishing.
    direct_url: String,
    /// The URL through the proxy, which sees everything that the instances send.
    pub(super) instance_url: String,
    server: PrivateBroker,
}

impl OrderedBroker {
    pub(crate) async fn start(product: Product, stores_failures: bool) -> Self {
        // PostgreSQL then flushes an acknowledgement late, so that a crash undoes it.
        let settings = if product == Product::PgQueue { "wal_writer_delay = 10s" } else { "" };
        let server = PrivateBroker::start(product, settings).await;
        let mode = match product {
            Product::RabbitMq | Product::Kafka | Product::PgQueue => "",
            Product::Pulsar => "&subscription_type=failover",
            Product::RocketMq => "&fifo=true",
        };
        let [direct_url, instance_url] = [&server.url, &server.proxied_url].map(|url| format!("{url}{mode}"));
        let stores_failures = stores_failures || product == Product::PgQueue;
        let failures = if stores_failures { FailureStorage::Database } else { FailureStorage::Broker };
        Self { product, failures, direct_url, instance_url, server }
    }

    pub(super) fn stores_failures(&self) -> bool {
        self.failures == FailureStorage::Database
    }

    pub(super) fn can_crash(&self) -> bool {
        self.product == Product::PgQueue
    }

    /// Starts one with the same settings.
    pub(super) async fn another(&self) -> Self {
        Self::start(self.product, self.stores_failures()).await
    }

    /// Kills PostgreSQL and starts it again. Returns how many more messages it then has.
    pub(super) async fn crash(&self) -> u64 {
        let Node::PgQueue(node) = &self.server.node else { panic!("only PostgreSQL is crashed") };
        let crash = node.call(|node| {
            let count = || node.sql("SELECT count(*) FROM aftercommit_queue_messages");
            let before = count()?;
            node.kill()?;
            node.start_again()?;
            Ok([before, count()?])
        });
        let [before, after] = crash.await.map(|count| count.trim().parse::<u64>().expect("a count"));
        after.saturating_sub(before)
    }

    /// Creates a source, and returns a publisher that bypasses the proxy.
    pub(super) async fn declare(&self, source: &str) -> Box<dyn Publisher> {
        if let Node::RabbitMq(node) = &self.server.node {
            let (queue, arguments) =
                (source.to_owned(), json!({"x-queue-type": "quorum", "x-single-active-consumer": true}));
            node.call(move |node| node.operator().create_queue(&queue, &arguments)).await;
        }
        let broker = connect(&self.direct_url).await.expect("a running broker");
        let subscription = Subscription::new(CONSUMER, source).expect("valid names");
        let subscription = subscription.unordered().with_failures(self.failures);
        broker.declare(&subscription).await.expect("a new source");
        broker.publisher().await.expect("a publisher")
    }

    /// Whether the publisher chooses the partition. Otherwise any key may share a queue with the slow one.
    pub(super) const fn has_numbered_partitions(&self) -> bool {
        matches!(self.product, Product::Kafka | Product::Pulsar)
    }

    pub(super) fn partitions(&self, source: &str) -> Vec<Destination> {
        match self.product {
            Product::RabbitMq | Product::PgQueue => vec![Destination::new("").with_routing_key(source)],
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
            Product::Kafka | Product::PgQueue => 10,
            Product::RocketMq => 30,
        })
    }

    /// Fires when an instance sends this body to the broker, whatever the destination.
    pub(super) fn detect_publish(&self, body: &str) -> Trigger {
        let in_hexadecimal = || body.bytes().map(|byte| format!("{byte:02x}")).collect();
        let sent: String = if self.product == Product::PgQueue { in_hexadecimal() } else { body.to_owned() };
        self.server.proxies[0].cut_after(Direction::ToServer, Pattern::bytes(sent.into_bytes()))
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
