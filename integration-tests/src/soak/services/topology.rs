//! The broker-specific part of the services soak.

use std::sync::Arc;

use aftercommit_core::{Broker, Subscription};
use async_trait::async_trait;

use super::super::servers::Server;
use super::consumers;

/// The queues or topics in both directions.
#[async_trait]
pub(super) trait Topology: Send + Sync {
    fn server(&self) -> Arc<dyn Server>;

    /// The broker's URL through the proxy.
    fn url(&self) -> String;

    /// Whether a customer's events are handled in sequence, even with several consumers.
    fn keeps_order(&self) -> bool;

    /// Checks that nothing is left to consume and that there are no dead letters.
    async fn is_drained(&self) -> Result<(), String>;
}

/// Declares the subscriptions, and returns each with the name of its dead-letter queue.
pub(super) async fn declare(
    broker: Arc<dyn Broker>,
    with_routes: impl Fn(Subscription) -> Subscription,
) -> Vec<(Subscription, String)> {
    let mut declared = Vec::new();
    for subscription in consumers::subscriptions().map(with_routes) {
        broker.declare(&subscription).await.expect("a new broker");
        let dead = broker.dead_letter(&subscription);
        // RabbitMQ addresses a queue by its routing key.
        let dead = if dead.routing_key.is_empty() { dead.name } else { dead.routing_key };
        declared.push((subscription, dead));
    }
    declared
}
