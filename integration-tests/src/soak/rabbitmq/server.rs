//! The broker and its proxy.

use std::net::{Ipv4Addr, SocketAddr};

use aftercommit_conformance::proxy::Proxy;
use async_trait::async_trait;
use xtask::services::rabbitmq::Node;

use super::super::servers::Server;
use crate::node::{self, Private};

pub(crate) struct RabbitMqServer {
    pub(crate) node: Private<Node>,
    proxy: Proxy,
}

impl RabbitMqServer {
    pub(crate) async fn start() -> Self {
        let node = node::rabbitmq("").await;
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, node.amqp_port()));
        let proxy = Proxy::start(upstream).expect("a free port");
        Self { node, proxy }
    }

    /// The URL through the proxy.
    pub(crate) fn url(&self) -> String {
        let (own, proxy) = (self.node.amqp_port(), self.proxy.addr().port());
        self.node.amqp_url().replace(&format!(":{own}/"), &format!(":{proxy}/"))
    }
}

#[async_trait]
impl Server for RabbitMqServer {
    fn proxies(&self) -> Vec<&Proxy> {
        vec![&self.proxy]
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
}
