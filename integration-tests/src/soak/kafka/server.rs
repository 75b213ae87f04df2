//! The broker and its proxy.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use async_trait::async_trait;
use xtask::services::kafka::{Node, Operator};

use super::super::servers::Server;
use crate::node::{self, Private};

/// Allows short sessions and disables the initial rebalance delay.
const SETTINGS: &str = "group.min.session.timeout.ms=500\ngroup.initial.rebalance.delay.ms=0\n";

pub(crate) struct KafkaServer {
    pub(crate) node: Private<Node>,
    pub(crate) proxy: Proxy,
    operator: Arc<Operator>,
    /// The broker was stopped or killed at least once.
    was_down: AtomicBool,
}

impl KafkaServer {
    pub(crate) async fn start() -> Self {
        let node = node::kafka(SETTINGS).await;
        let listener = node.proxied()[0];
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, listener.port));
        let proxy = Proxy::start_on(listener.advertised, upstream).expect("a reserved port");
        let operator = node.call(|node| Operator::at(&node.bootstrap(), Duration::from_secs(5))).await;
        Self { node, proxy, operator: Arc::new(operator), was_down: AtomicBool::new(false) }
    }

    pub(crate) fn was_down(&self) -> bool {
        self.was_down.load(Ordering::Acquire)
    }

    /// `None` while the broker is unavailable.
    pub(crate) async fn operate<T: Send + 'static>(
        &self,
        what: impl FnOnce(&Operator) -> xtask::Result<T> + Send + 'static,
    ) -> Option<T> {
        let operator = Arc::clone(&self.operator);
        tokio::task::spawn_blocking(move || what(&operator)).await.expect("no panic").ok()
    }

    /// Checks that the group has no lag on a topic with this many partitions.
    pub(crate) async fn is_drained(&self, group: &str, topic: &str, partitions: usize) -> Result<(), String> {
        let (group, topic) = (group.to_owned(), topic.to_owned());
        let lag = self
            .operate(move |operator| operator.lag(&group, &topic))
            .await
            .ok_or("the broker is unavailable")?;
        if lag.len() == partitions && lag.values().all(|lag| lag.offsets() == 0) {
            return Ok(());
        }
        Err(format!("lag remains: {lag:?}"))
    }

    /// The number of messages in a topic; `None` while the broker is unavailable.
    pub(crate) async fn depth(&self, topic: &str) -> Option<usize> {
        let topic = topic.to_owned();
        let ends = self.operate(move |operator| operator.ends(&topic)).await?;
        let depth = ends.values().map(|ends| ends.end - ends.first).sum::<i64>();
        Some(usize::try_from(depth).expect("not negative"))
    }
}

#[async_trait]
impl Server for KafkaServer {
    fn proxies(&self) -> Vec<&Proxy> {
        vec![&self.proxy]
    }

    async fn stop(&self) {
        self.was_down.store(true, Ordering::Release);
        self.node.call(|node| node.stop()).await;
    }

    async fn kill(&self) {
        self.was_down.store(true, Ordering::Release);
        self.node.call(|node| node.kill()).await;
    }

    async fn start_again(&self) {
        self.node.call(|node| node.start_again()).await;
    }
}
