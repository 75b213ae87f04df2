//! Private Kafka nodes and their operator. Kafka and Python's confluent_kafka must be installed (`cargo xtask setup`),
//! but no server need run.

mod client;
mod lifetime;
mod listeners;
mod operator;

use std::time::Duration;

use test_servers::services::kafka::{Node, Operator};

/// The timeout for each wait and request.
const TIMEOUT: Duration = Duration::from_secs(120);

/// An operator whose deadline allows for a busy machine.
fn start_operator(node: &Node) -> Operator {
    Operator::at(&node.bootstrap(), TIMEOUT).unwrap()
}
