//! Kafka nodes: one shared by a binary's tests, and a private one for each test that disrupts its broker.

use std::time::Duration;

use aftercommit_kafka::Config;
use test_servers::services::kafka::{Node, NodeOptions, Operator};

use crate::server::{self, Nodes};

/// The default timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
pub type Server = server::Server<Node, Operator>;
/// A route to a node that a test can disrupt.
pub type ProxiedRoute = server::ProxiedRoute<Node, Operator>;
/// A listener for a proxy that the test provides.
pub type Listener = server::Listener<Node, Operator>;

/// Starts the nodes.
pub static NODES: Nodes<Node, Operator> = Nodes::new(|proxied| {
    let node = Node::start(NodeOptions { proxied, ..NodeOptions::default() })
        .map_err(|error| format!("no private Kafka node: {error}; `cargo xtask setup` installs it"))?;
    let (operator, listeners) = (Operator::at(&node.bootstrap(), REQUEST_TIMEOUT)?, node.proxied().to_vec());
    Ok(Server::new(node, operator, listeners, None))
});

/// Raises the timeouts for a busy machine. Not for clients whose broker is stopped, which would wait as long.
pub fn with_long_timeouts(config: Config) -> Config {
    config
        .with_request_timeout(REQUEST_TIMEOUT)
        .and_then(|config| config.with_publish_deadline(REQUEST_TIMEOUT))
        .expect("the timeouts should be valid")
}
