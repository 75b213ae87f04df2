//! The node that all tests of this binary share.

use test_servers::services::rabbitmq::{Depths, Node, NodeOptions};

use crate::server::{self, Nodes};

/// Short, so that new policies become visible soon.
const CONFIG: &str = "collect_statistics_interval = 500\n";

pub(super) type Server = server::Server<Node, Depths>;

pub(super) static NODES: Nodes<Node, Depths> = Nodes::new(|_| {
    let node = Node::start(NodeOptions { extra_config: CONFIG }).map_err(|error| {
        format!("no private RabbitMQ node: {error}; `cargo xtask setup` installs RabbitMQ")
    })?;
    let depths = node.depths()?;
    Ok(Server::new(node, depths, Vec::new(), None))
});
