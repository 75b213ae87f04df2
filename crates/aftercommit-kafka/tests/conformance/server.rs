//! Kafka nodes: one shared by a binary's tests, and a private one for each test that disrupts its broker.
#![allow(dead_code, reason = "shared by binaries that each use only a part")]

use std::time::Duration;

use aftercommit_kafka::Config;
use test_support::server::{self, Nodes};
use xtask::services::kafka::{Node, NodeOptions, Operator};

/// The default timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) type Server = server::Server<Node, Operator>;
pub(crate) type ProxiedRoute = server::ProxiedRoute<Node, Operator>;
pub(crate) type Listener = server::Listener<Node, Operator>;

pub(crate) static NODES: Nodes<Node, Operator> = Nodes::new(|proxied| {
    let node = Node::start(NodeOptions { proxied, ..NodeOptions::default() })
        .map_err(|error| format!("no private Kafka node: {error}; `cargo xtask setup` installs it"))?;
    let (operator, listeners) = (Operator::at(&node.bootstrap(), REQUEST_TIMEOUT)?, node.proxied().to_vec());
    Ok(Server::new(node, operator, listeners, None))
});

/// Raises the timeouts for a busy machine. Not for clients whose broker is stopped, which would wait as long.
pub(crate) fn with_long_timeouts(config: Config) -> Config {
    config
        .with_request_timeout(REQUEST_TIMEOUT)
        .and_then(|config| config.with_publish_deadline(REQUEST_TIMEOUT))
        .expect("the timeouts should be valid")
}
