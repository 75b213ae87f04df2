//! Kafka: a topic for the events of each service, and a group of the other one's consumers.

use std::sync::Arc;

use aftercommit_core::Subscription;
use async_trait::async_trait;

use super::super::kafka::server::KafkaServer;
use super::super::servers::Server;
use super::topology::{Topology, declare};
use crate::products::connect;

const PARTITIONS: usize = 6;

pub(super) struct Kafka {
    server: Arc<KafkaServer>,
    declared: Vec<(Subscription, String)>,
    assignor: &'static str,
}

impl Kafka {
    /// The seed chooses the assignor.
    pub(super) async fn start(seed: u64) -> Self {
        let server = Arc::new(KafkaServer::start().await);
        let url = format!("kafka://{}?partitions={PARTITIONS}", server.node.bootstrap());
        let declared = declare(connect(&url).await.expect("a new broker"), |subscription| subscription).await;
        let assignor = if seed.is_multiple_of(2) { "range" } else { "cooperative-sticky" };
        Self { server, declared, assignor }
    }
}

#[async_trait]
impl Topology for Kafka {
    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    /// The session timeout is shorter than some freezes.
    fn url(&self) -> String {
        let (addr, assignor) = (self.server.proxy.addr(), self.assignor);
        format!("kafka://{addr}?assignor={assignor}&session_timeout=2000&drain=5000&max_poll_interval=20000")
    }

    fn keeps_order(&self) -> bool {
        true
    }

    async fn is_drained(&self) -> Result<(), String> {
        for (subscription, dead) in &self.declared {
            let (source, consumer) = (&subscription.source, &subscription.consumer);
            self.server.is_drained(&format!("{source}.{consumer}"), source, PARTITIONS).await?;
            match self.server.depth(dead).await {
                Some(0) => {}
                found => return Err(format!("{dead}: {found:?} messages remain")),
            }
        }
        Ok(())
    }
}
