//! Private Kafka nodes and their operator. Kafka and Python's confluent_kafka must be installed (`cargo xtask setup`),
//! but no server need run.

mod client;
mod lifetime;
mod listeners;
mod operator;

use std::time::Duration;

use xtask::services::kafka::{Node, Operator};

/// How long anything may take before a test fails.
const PATIENCE: Duration = Duration::from_secs(120);

/// An operator whose deadline allows for a busy machine.
fn patient_operator(node: &Node) -> Operator {
    Operator::at(&node.bootstrap(), PATIENCE).unwrap()
}

fn until(what: &str, condition: impl FnMut() -> bool) {
    crate::lifetime::until(what, PATIENCE, condition);
}
