//! The broker and its proxies.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use async_trait::async_trait;
use xtask::services::pulsar::{Node, Operator};

use super::super::servers::Server;
use super::{PARTITIONS, TOPIC};
use crate::node::{self, Private};
use crate::until::until;

/// The timeout of an operation, allowing for broker restarts.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The broker disconnects a member after one to two seconds of silence, which is shorter than a freeze. The bookie
/// accepts messages as large as the broker does.
const SETTINGS: &str = "keepAliveIntervalSeconds=1\nnettyMaxFrameSizeBytes=5253120\n";

pub(super) struct PulsarServer {
    pub(super) node: Private<Node>,
    /// For the binary protocol and for the REST API.
    pub(super) proxies: [Proxy; 2],
    operator: Arc<Operator>,
}

impl PulsarServer {
    pub(super) async fn start() -> Self {
        let node = node::pulsar(SETTINGS).await;
        let listener = node.proxied()[0];
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, listener.port));
        let admin = node.admin_url().trim_start_matches("http://").parse().expect("an address");
        let proxies = [
            Proxy::start_on(listener.advertised, upstream).expect("a reserved port"),
            Proxy::start(admin).expect("a free port"),
        ];
        let operator = Arc::new(node.operator().with_deadline(Duration::from_secs(5)));
        Self { node, proxies, operator }
    }

    pub(super) async fn operate<T: Send + 'static>(
        &self,
        what: impl FnOnce(&Operator) -> xtask::Result<T> + Send + 'static,
    ) -> xtask::Result<T> {
        let operator = Arc::clone(&self.operator);
        tokio::task::spawn_blocking(move || what(&operator)).await.expect("no panic")
    }
}

#[async_trait]
impl Server for PulsarServer {
    fn proxies(&self) -> Vec<&Proxy> {
        self.proxies.iter().collect()
    }

    async fn stop(&self) {
        self.node.call(|node| node.stop()).await;
    }

    async fn kill(&self) {
        self.node.call(|node| node.kill()).await;
    }

    async fn start_again(&self) {
        self.node.call(|node| node.start_again()).await;
    }

    async fn unload(&self) {
        // This fails harmlessly while the broker is down.
        let _ = self.operate(|operator| operator.unload(TOPIC)).await;
    }

    async fn add_partition(&self) {
        // An earlier attempt may have succeeded without a response.
        let add = |operator: &Operator| match operator.partitions(TOPIC)? {
            count if count > u64::from(PARTITIONS) => Ok(()),
            _ => operator.add_partitions(TOPIC, PARTITIONS + 1),
        };
        until("one more partition", OPERATION_TIMEOUT, || async {
            self.operate(add).await.map_err(|error| error.to_string())
        })
        .await;
    }
}
