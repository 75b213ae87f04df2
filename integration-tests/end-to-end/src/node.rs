//! Starts and controls private servers on blocking threads.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use test_servers::services::{kafka, mysql, postgres, pulsar, rabbitmq, rocketmq};

use crate::until::{TIMEOUT, until};

/// A private server that can be used from async code.
#[derive(Debug)]
pub struct Private<N>(Arc<N>);

impl<N> Clone for Private<N> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<N> Deref for Private<N> {
    type Target = N;

    fn deref(&self) -> &N {
        &self.0
    }
}

impl<N: Send + Sync + 'static> Private<N> {
    /// Runs a blocking operation on the server.
    pub async fn call<T: Send + 'static>(
        &self,
        what: impl FnOnce(&N) -> test_servers::Result<T> + Send + 'static,
    ) -> T {
        let node = self.clone();
        blocking(move || what(&node)).await
    }
}

impl Private<rabbitmq::Node> {
    /// The number of ready and unsettled messages in a queue; `None` if it cannot be read.
    pub async fn depth(&self, queue: &str) -> Option<u64> {
        let queue = queue.to_owned();
        self.call(move |node| Ok(node.depths()?.of(&queue).ok())).await.map(rabbitmq::Depth::total)
    }

    /// Waits until a queue has no ready or unsettled messages.
    pub async fn wait_until_empty(&self, queue: &str) {
        until(&format!("{queue} is empty"), TIMEOUT, || self.check_empty(queue)).await;
    }

    /// Checks that a queue has no ready or unsettled messages. The error gives their number.
    pub async fn check_empty(&self, queue: &str) -> Result<(), String> {
        match self.depth(queue).await {
            Some(0) => Ok(()),
            found => Err(format!("{found:?} messages remain")),
        }
    }
}

async fn blocking<T: Send + 'static>(what: impl FnOnce() -> test_servers::Result<T> + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(what).await.expect("no panic");
    done.unwrap_or_else(|error| panic!("{error}"))
}

async fn start<N: Send + Sync + 'static>(
    launch: impl FnOnce() -> test_servers::Result<N> + Send + 'static,
) -> Private<N> {
    Private(Arc::new(blocking(launch).await))
}

/// Settings for every private PostgreSQL: fast deadlock detection, and SQLSTATE and application name in the log.
const POSTGRES: &str =
    "deadlock_timeout = 50ms\nlog_error_verbosity = verbose\nlog_line_prefix = '%m [%p] %a '\n";

/// Starts a PostgreSQL for one test.
pub async fn postgres(extra_config: &str) -> Private<postgres::Node> {
    let config = format!("{POSTGRES}{extra_config}");
    start(move || postgres::Node::start(postgres::NodeOptions { extra_config: &config })).await
}

/// The PostgreSQL of this test binary, for tests that do not restart it.
pub async fn shared_postgres() -> &'static postgres::Node {
    // Its cleanup process removes it when this process exits or is killed.
    static NODE: OnceLock<postgres::Node> = OnceLock::new();
    blocking(|| {
        let start = || postgres::Node::start(postgres::NodeOptions { extra_config: POSTGRES });
        Ok(NODE.get_or_init(|| start().unwrap_or_else(|error| panic!("{error}"))))
    })
    .await
}

/// Starts a MySQL or MariaDB for one test.
pub async fn mysql(flavor: mysql::Flavor) -> Private<mysql::Node> {
    start(move || mysql::Node::start(mysql::NodeOptions { flavor, extra_config: "" })).await
}

/// Starts a RabbitMQ for one test.
pub async fn rabbitmq(extra_config: &'static str) -> Private<rabbitmq::Node> {
    start(move || rabbitmq::Node::start(rabbitmq::NodeOptions { extra_config })).await
}

/// Starts a Kafka for one test, with one listener for a proxy.
pub async fn kafka(extra_config: &'static str) -> Private<kafka::Node> {
    let options = move || kafka::NodeOptions { extra_config, proxied: 1, ..Default::default() };
    start(move || kafka::Node::start(options())).await
}

/// Starts a Pulsar for one test, with one listener for a proxy.
pub async fn pulsar(extra_config: &'static str) -> Private<pulsar::Node> {
    let options = move || pulsar::NodeOptions { extra_config, proxied: 1, ..Default::default() };
    start(move || pulsar::Node::start(options())).await
}

/// Starts a RocketMQ for one test.
pub async fn rocketmq(broker_config: &'static str) -> Private<rocketmq::Node> {
    start(move || rocketmq::Node::start(rocketmq::NodeOptions { broker_config, ..Default::default() })).await
}
