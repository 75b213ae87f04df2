//! The shared server, and names that no other run uses.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Destination, Message, PublishError, Publisher, Subscription};
use aftercommit_pulsar::Config;
use test_servers::services::pulsar::{Operator, Start};
pub(crate) use test_support::broker::{only_finding, refused, send, subscription, unique};
use test_support::pulsar::server::with_long_timeouts;
use tokio::task::spawn_blocking;

use crate::support::TIMEOUT;

const SETUP_HINT: &str = "The tests need Pulsar: start it with `cargo xtask services up pulsar`";

/// A subscription that keeps all that is published, for counting.
const KEEPER: &str = "keeper";

pub(crate) fn config() -> Config {
    let url = test_servers::services::pulsar::url().expect("AFTERCOMMIT_PORT_BASE");
    with_long_timeouts(Config::new(&url).expect("invalid shared server URL"))
}

pub(crate) async fn broker(config: Config) -> Arc<dyn Broker> {
    aftercommit_pulsar::connect(config).await.unwrap_or_else(|error| panic!("{error}\n{SETUP_HINT}"))
}

pub(crate) async fn publisher() -> Box<dyn Publisher> {
    broker(config()).await.publisher().await.unwrap()
}

/// A plain client of the library, standing in for other applications.
pub(crate) async fn client() -> pulsar::Pulsar<pulsar::TokioExecutor> {
    let url = test_servers::services::pulsar::url().unwrap();
    let url = url.split('?').next().unwrap();
    pulsar::Pulsar::builder(url, pulsar::TokioExecutor).build().await.expect(SETUP_HINT)
}

/// Runs a blocking administrative operation.
pub(crate) async fn operate<T: Send + 'static>(
    operation: impl FnOnce(&Operator) -> test_servers::Result<T> + Send + 'static,
) -> T {
    let operator = test_servers::services::pulsar::operator().expect("AFTERCOMMIT_PORT_BASE");
    let result = spawn_blocking(move || operation(&operator)).await.unwrap();
    result.unwrap_or_else(|error| panic!("{error}\n{SETUP_HINT}"))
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

/// A topic created by the operator and deleted at the end of the test.
pub(crate) struct Topic(pub(crate) String);

impl Topic {
    pub(crate) async fn new(label: &str, partitions: Option<u32>) -> Self {
        Self::named(unique(label), partitions).await
    }

    pub(crate) async fn named(name: String, partitions: Option<u32>) -> Self {
        operate_on(&name, move |operator, name| {
            operator.create_topic(name, partitions)?;
            operator.create_subscription(name, KEEPER, Start::Earliest)
        })
        .await;
        Self(name)
    }

    pub(crate) fn to(&self) -> Destination {
        Destination::new(&self.0)
    }

    /// How many messages the broker has stored.
    pub(crate) async fn count(&self) -> u64 {
        operate_on(&self.0, |operator, name| operator.backlog(name, KEEPER)).await.entries
    }

    /// The bodies, in stored order.
    pub(crate) async fn bodies(&self) -> Vec<String> {
        operate_on(&self.0, |operator, name| {
            let mut bodies = Vec::new();
            while let Some(message) = operator.peek(name, KEEPER, bodies.len() as u64 + 1)? {
                bodies.push(String::from_utf8_lossy(&message.payload).into_owned());
            }
            Ok(bodies)
        })
        .await
    }

    pub(crate) async fn delete(self) {
        operate(move |operator| operator.delete_topic(&self.0)).await;
    }
}

pub(crate) fn dead(subscription: &Subscription) -> String {
    format!("{}.tester.dead", subscription.source)
}

pub(crate) fn retry(subscription: &Subscription) -> String {
    format!("{}.tester.retry", subscription.source)
}

/// Deletes what was declared.
pub(crate) async fn clean_up(subscription: &Subscription) {
    for topic in [subscription.source.clone(), retry(subscription), dead(subscription)] {
        operate(move |operator| operator.delete_topic(&topic)).await;
    }
}

/// Publishes until the message is accepted, allowing only transient failures. Returns the maximum number of copies.
pub(crate) async fn send_retry(publisher: &dyn Publisher, to: &Destination, body: &'static str) -> u64 {
    let retrying = async {
        let mut copies = 1;
        while let Err(error) = send(publisher, to.clone(), Message::new(body)).await {
            assert!(error.is_retryable(), "{error:?}");
            copies += u64::from(matches!(error, PublishError::Unknown { .. }));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        copies
    };
    tokio::time::timeout(TIMEOUT, retrying).await.expect("the publisher should recover")
}
