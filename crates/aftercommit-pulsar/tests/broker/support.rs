//! Private topics on a real node, and producers that stand in for other applications.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker as _, Delivery, SettleError, Settled, Source, Subscription};
use aftercommit_pulsar::{Config, Pulsar, SubscriptionType};
use pulsar::compression::{Compression, CompressionLz4};
use pulsar::{ProducerOptions, TokioExecutor};
use test_servers::services::pulsar::{Operator, Start};
pub(crate) use test_support::broker::{TIMEOUT, take, take_one, until_down, until_down_with, until_up};
use test_support::broker::{body, unique};
use test_support::pulsar::server::{NODES, ProxiedRoute, Server, with_long_timeouts};
pub(crate) use test_support::until::until;

/// After this long without a message, no more are expected.
pub(crate) const QUIET: Duration = Duration::from_millis(700);

pub(crate) const SUBSCRIPTION: &str = "tester";

pub(crate) const SUBSCRIPTION_TYPES: [SubscriptionType; 4] = [
    SubscriptionType::Shared,
    SubscriptionType::KeyShared,
    SubscriptionType::Failover,
    SubscriptionType::Exclusive,
];

/// A topic with its subscription.
pub(crate) struct Topic {
    pub(crate) server: Arc<Server>,
    pub(crate) name: String,
}

impl Topic {
    /// On the shared node.
    pub(crate) async fn new(label: &str, partitions: Option<u32>) -> Self {
        Self::on(NODES.shared().await.unwrap(), label, partitions).await
    }

    pub(crate) async fn on(server: Arc<Server>, label: &str, partitions: Option<u32>) -> Self {
        Self::named(server, unique(label), partitions).await
    }

    pub(crate) async fn named(server: Arc<Server>, name: String, partitions: Option<u32>) -> Self {
        let topic = Self { server, name };
        topic.create(partitions).await;
        let retry = |name: &str| format!("{name}.{SUBSCRIPTION}.retry");
        topic.operate(move |operator, name| create(operator, &retry(name), None)).await;
        topic
    }

    pub(crate) async fn create(&self, partitions: Option<u32>) {
        self.operate(move |operator, name| create(operator, name, partitions)).await;
    }

    pub(crate) async fn operate<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Operator, &str) -> test_servers::Result<T> + Send + 'static,
    ) -> T {
        let name = self.name.clone();
        self.server.operate(move |operator| operation(operator, &name)).await.unwrap()
    }

    pub(crate) fn config(&self) -> Config {
        with_long_timeouts(Config::new(&self.server.url()).unwrap())
    }

    pub(crate) fn subscription(&self, prefetch: u16) -> Subscription {
        Subscription::new(SUBSCRIPTION, &self.name)
            .unwrap()
            .unordered()
            .failures_at_broker()
            .with_prefetch(prefetch)
            .unwrap()
    }

    pub(crate) async fn source(&self, prefetch: u16) -> Box<dyn Source> {
        self.source_with(self.config(), prefetch).await
    }

    pub(crate) async fn source_with(&self, config: Config, prefetch: u16) -> Box<dyn Source> {
        Pulsar::connect(config).await.unwrap().source(&self.subscription(prefetch)).await.unwrap()
    }

    /// Retries until the broker admits the consumer within the configured timeouts.
    pub(crate) async fn source_with_retries(&self, config: Config, prefetch: u16) -> Box<dyn Source> {
        let subscription = self.subscription(prefetch);
        let open = async || Pulsar::connect(config.clone()).await?.source(&subscription).await;
        until("a source", TIMEOUT, async || open().await.map_err(|error| error.to_string())).await
    }

    /// Publishes these numbers, each a message of its own.
    pub(crate) async fn publish(&self, numbers: std::ops::Range<usize>) {
        self.publish_with(numbers, ProducerOptions::default()).await;
    }

    /// Publishes these numbers in batches of the given size.
    pub(crate) async fn publish_batches(&self, numbers: std::ops::Range<usize>, size: u32) {
        let compression = Some(Compression::Lz4(CompressionLz4::default()));
        let options = ProducerOptions { batch_size: Some(size), compression, ..ProducerOptions::default() };
        self.publish_with(numbers, options).await;
    }

    async fn publish_with(&self, numbers: std::ops::Range<usize>, options: ProducerOptions) {
        let client = pulsar::Pulsar::builder(self.server.url().split('?').next().unwrap(), TokioExecutor);
        let client = client.build().await.unwrap();
        let batches = options.batch_size.is_some();
        let options = ProducerOptions { block_queue_if_full: true, ..options };
        let producer = client.producer().with_topic(&self.name).with_options(options);
        let mut producer = producer.build().await.unwrap();
        let mut receipts = Vec::new();
        for number in numbers {
            receipts.push(producer.send_non_blocking(number.to_string()).await.unwrap());
        }
        if batches {
            producer.send_batch().await.unwrap();
        }
        for receipt in receipts {
            receipt.await.unwrap();
        }
    }

    pub(crate) async fn python(&self, script: &str) {
        python(&self.server.url(), "", &self.name, script).await;
    }

    pub(crate) async fn entries(&self) -> u64 {
        self.operate(|operator, name| operator.backlog(name, SUBSCRIPTION)).await.entries
    }

    /// Waits until the broker reports this many unacknowledged entries.
    pub(crate) async fn until_entries(&self, count: u64) {
        until("the backlog to change", TIMEOUT, async || self.entries().await == count).await;
    }
}

fn create(operator: &Operator, topic: &str, partitions: Option<u32>) -> test_servers::Result<()> {
    operator.create_topic(topic, partitions)?;
    operator.create_subscription(topic, SUBSCRIPTION, Start::Earliest)
}

/// Runs a script for Apache's Python client, with `client` and `topic` defined. The token may be empty.
pub(crate) async fn python(url: &str, token: &str, topic: &str, script: &str) {
    const CONNECT: &str = "import pulsar, sys
url, token, topic = sys.argv[1:]
client = pulsar.Client(url, authentication=pulsar.AuthenticationToken(token) if token else None,
    logger=pulsar.ConsoleLogger(pulsar.LoggerLevel.Error))";
    let python = test_servers::python::with_clients().unwrap_or_else(|error| panic!("{error}"));
    let script = format!("{CONNECT}\n{script}\nclient.close()");
    let mut command = tokio::process::Command::new(python);
    command.args(["-B", "-c", &script, url.split('?').next().unwrap(), token, topic]).kill_on_drop(true);
    assert!(with_timeout(command.status()).await.unwrap().success(), "the Python client failed");
}

pub(crate) async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

/// Receives until nothing arrives for this long.
pub(crate) async fn take_until_idle(source: &mut Box<dyn Source>, idle_timeout: Duration) -> Vec<Delivery> {
    let mut all = Vec::new();
    while let Ok(batch) = tokio::time::timeout(idle_timeout, source.recv(1000)).await {
        all.extend(batch.unwrap());
    }
    all
}

pub(crate) fn number(delivery: &Delivery) -> usize {
    body(delivery).parse().unwrap()
}

pub(crate) fn numbers(deliveries: &[Delivery]) -> BTreeSet<usize> {
    deliveries.iter().map(number).collect()
}

#[expect(clippy::disallowed_methods, reason = "these tests settle deliveries directly")]
pub(crate) async fn ack(delivery: Delivery) -> Result<Settled, SettleError> {
    with_timeout(delivery.into_acker().ack()).await
}

/// Settles concurrently, as the inbox consumer does for a batch.
pub(crate) async fn ack_all(deliveries: Vec<Delivery>) -> Vec<Result<Settled, SettleError>> {
    futures_util::future::join_all(deliveries.into_iter().map(ack)).await
}

/// Like [`ack_all`], and asserts that the broker confirms each acknowledgement.
pub(crate) async fn confirm_all(deliveries: Vec<Delivery>) {
    for result in ack_all(deliveries).await {
        assert_eq!(result.unwrap(), Settled::Confirmed);
    }
}

/// Cuts a client off from the broker, as a crash would. The REST API stays reachable.
pub(crate) fn disconnect(route: &ProxiedRoute) {
    route.proxies()[0].refuse();
    route.proxies()[0].cut();
}
