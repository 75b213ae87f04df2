//! Connects to any broker by URL, so that one test can run on each, also from another process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Broker, BrokerError, Destination, Message, Outgoing, Publisher, Subscription};
use aftercommit_sql::pgqueue;
use futures_util::StreamExt as _;
use test_servers::services::{kafka, pulsar, rabbitmq, rocketmq};
use tokio::task::block_in_place;

use crate::until::TIMEOUT;

/// A broker under test: a shared server, or a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// A queue in an SQLite file of the test's own.
    SqlQueue,
    /// RabbitMQ with quorum queues.
    RabbitMq,
    /// RabbitMQ with classic queues.
    Classic,
    /// Kafka.
    Kafka,
    /// Pulsar with shared subscriptions.
    Pulsar,
    /// RocketMQ with NORMAL topics.
    RocketMq,
}

/// All of them.
pub const ALL: [Product; 6] = [
    Product::SqlQueue,
    Product::RabbitMq,
    Product::Classic,
    Product::Kafka,
    Product::Pulsar,
    Product::RocketMq,
];

impl Product {
    /// For the names of tests.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SqlQueue => "sqlqueue",
            Self::RabbitMq => "rabbitmq",
            Self::Classic => "rabbitmq_classic",
            Self::Kafka => "kafka",
            Self::Pulsar => "pulsar",
            Self::RocketMq => "rocketmq",
        }
    }

    /// The URL for a test of this name.
    #[must_use]
    pub fn url(self, test: &str) -> String {
        let known = |url: test_servers::Result<String>| url.expect("AFTERCOMMIT_PORT_BASE");
        match self {
            Self::SqlQueue => format!("sqlqueue:{}", file(test).display()),
            Self::RabbitMq => known(rabbitmq::url()),
            Self::Classic => format!("{}?queue_type=classic", known(rabbitmq::url())),
            Self::Kafka => known(kafka::url()),
            Self::Pulsar => known(pulsar::url()),
            Self::RocketMq => known(rocketmq::url()),
        }
    }

    /// The destination that reaches a subscription's source directly.
    #[must_use]
    pub fn destination(self, subscription: &Subscription) -> Destination {
        match self {
            Self::SqlQueue | Self::RabbitMq | Self::Classic => {
                Destination::new("").with_routing_key(&subscription.source)
            }
            Self::Kafka | Self::Pulsar | Self::RocketMq => Destination::new(&subscription.source),
        }
    }

    /// Deletes a queue or topic on the shared server. Blocks.
    pub fn delete(self, name: &str) {
        let deleted = block_in_place(|| match self {
            Self::SqlQueue => panic!("a queue file has no shared server"),
            Self::RabbitMq | Self::Classic => rabbitmq::operator()?.delete_queue(name),
            Self::Kafka => kafka_operator().delete_topic(name),
            Self::Pulsar => pulsar::operator()?.delete_topic(name),
            Self::RocketMq => rocketmq::operator()?.delete_topic(&name.replace('.', "--")),
        });
        deleted.expect("a deletion");
    }
}

/// The administrative client of the shared Kafka.
#[must_use]
pub fn kafka_operator() -> kafka::Operator {
    kafka::Operator::at(&kafka::bootstrap().expect("AFTERCOMMIT_PORT_BASE"), TIMEOUT).expect("an operator")
}

/// A proxy for the shared RabbitMQ, and the URL through it.
#[must_use]
pub fn proxied_rabbitmq() -> (Proxy, String) {
    let url = Product::RabbitMq.url("");
    let port = url.rsplit(':').next().and_then(|rest| rest.split('/').next()).expect("a port");
    let port = port.parse().expect("a port");
    let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).expect("a proxy");
    let by_proxy = url.replace(&format!(":{port}/"), &format!(":{}/", proxy.addr().port()));
    (proxy, by_proxy)
}

fn file(test: &str) -> PathBuf {
    std::env::temp_dir().join(format!("aftercommit-{test}.queue"))
}

/// How long a publish may take on a busy server.
const PUBLISH_WITHIN: Duration = Duration::from_secs(40);

/// Connects by URL, with timeouts long enough for a busy server.
pub async fn connect(url: &str) -> Result<Arc<dyn Broker>, BrokerError> {
    connect_with(url, PUBLISH_WITHIN).await
}

/// Like [`connect`], with another publish deadline.
pub async fn connect_with(url: &str, publish_within: Duration) -> Result<Arc<dyn Broker>, BrokerError> {
    match url.split(':').next() {
        Some("sqlqueue") => {
            // The maximum allowed.
            let busy = Duration::from_secs(60);
            let config = aftercommit_sqlqueue::Config::new(url)?.with_busy_timeout(busy)?;
            aftercommit_sqlqueue::connect(config.with_publish_deadline(TIMEOUT)?).await
        }
        Some("postgres") => connect_with_defaults(url).await,
        Some("kafka") => {
            let config = aftercommit_kafka::Config::new(url)?.with_request_timeout(TIMEOUT)?;
            aftercommit_kafka::connect(config.with_publish_deadline(publish_within)?).await
        }
        Some("pulsar") => {
            let config = aftercommit_pulsar::Config::new(url)?.with_connect_timeout(TIMEOUT)?;
            let config = config.with_request_timeout(TIMEOUT)?;
            aftercommit_pulsar::connect(config.with_publish_deadline(publish_within)?).await
        }
        Some("rocketmq") => {
            let config = aftercommit_rocketmq::Config::new(url)?.with_request_timeout(publish_within)?;
            aftercommit_rocketmq::connect(config.with_publish_deadline(publish_within)?).await
        }
        _ => {
            let config = aftercommit_rabbitmq::Config::new(url)?.with_connect_timeout(TIMEOUT)?;
            aftercommit_rabbitmq::connect(config.with_publish_deadline(publish_within)?).await
        }
    }
}

/// Connects to a server with no settings but those of the URL.
pub async fn connect_with_defaults(url: &str) -> Result<Arc<dyn Broker>, BrokerError> {
    match url.split(':').next() {
        Some("postgres") => pgqueue::connect(pgqueue::Config::new(url)?).await,
        Some("kafka") => aftercommit_kafka::connect(aftercommit_kafka::Config::new(url)?).await,
        Some("pulsar") => aftercommit_pulsar::connect(aftercommit_pulsar::Config::new(url)?).await,
        Some("rocketmq") => aftercommit_rocketmq::connect(aftercommit_rocketmq::Config::new(url)?).await,
        _ => aftercommit_rabbitmq::connect(aftercommit_rabbitmq::Config::new(url)?).await,
    }
}

/// Publishes these messages concurrently and asserts that all are confirmed.
pub async fn publish(
    publisher: &dyn Publisher,
    to: &Destination,
    messages: impl IntoIterator<Item = Message>,
) {
    let sends = messages.into_iter().map(|message| publisher.publish(Outgoing::new(to.clone(), message)));
    let results: Vec<_> = futures_util::stream::iter(sends).buffered(200).collect().await;
    results.into_iter().for_each(|result| drop(result.expect("a confirmed publish")));
}
