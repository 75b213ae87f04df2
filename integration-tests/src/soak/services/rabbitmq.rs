//! RabbitMQ: an exchange for the events of each service, and a queue behind it for the other one.

use std::sync::Arc;

use aftercommit_core::Subscription;
use async_trait::async_trait;

use super::super::rabbitmq::server::RabbitMqServer;
use super::super::servers::Server;
use super::topology::{Topology, declare};
use crate::products::connect;

pub(super) struct RabbitMq {
    server: Arc<RabbitMqServer>,
    /// Including the dead-letter queues.
    queues: Vec<String>,
}

impl RabbitMq {
    pub(super) async fn start() -> Self {
        let server = Arc::new(RabbitMqServer::start().await);
        let broker = connect(&server.node.amqp_url()).await.expect("a new broker");
        // Bind each queue to all events of the exchange with the same name.
        let bound = |subscription: Subscription| {
            let exchange = subscription.source.clone();
            subscription.with_binding(exchange, "#")
        };
        let declared = declare(broker, bound).await;
        let queues = declared.into_iter().flat_map(|(subscription, dead)| [subscription.source, dead]);
        Self { server, queues: queues.collect() }
    }
}

#[async_trait]
impl Topology for RabbitMq {
    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    fn url(&self) -> String {
        self.server.url()
    }

    fn keeps_order(&self) -> bool {
        false
    }

    async fn is_drained(&self) -> Result<(), String> {
        for queue in &self.queues {
            self.server.node.check_empty(queue).await.map_err(|found| format!("{queue}: {found}"))?;
        }
        Ok(())
    }
}
