use std::fs;

use super::node::{Node, NodeOptions};
use crate::error::{Context, Error, Result};

/// Three RabbitMQ nodes with default settings in one cluster, for one test. Dropping it removes them.
#[derive(Debug)]
pub struct Cluster {
    nodes: [Node; 3],
}

impl Cluster {
    /// Starts the nodes and joins them.
    pub fn start() -> Result<Self> {
        let options = NodeOptions::default();
        let first = Node::start(options)?;
        let (second, third) =
            (Node::start_with_peer(options, Some(&first))?, Node::start_with_peer(options, Some(&first))?);
        join(&second, &first)?;
        join(&third, &first)?;
        Ok(Self { nodes: [first, second, third] })
    }

    /// The nodes.
    #[must_use]
    pub const fn nodes(&self) -> &[Node; 3] {
        &self.nodes
    }

    /// The index of the node that leads a quorum queue. All nodes must be running.
    pub fn leader(&self, queue: &str) -> Result<usize> {
        let table = self.nodes[0].ctl(&["list_queues", "--silent", "name", "leader"])?;
        let leads =
            |node: &Node| table.lines().any(|line| line == format!("{queue}\t{}", node.server.node_name()));
        self.nodes
            .iter()
            .position(leads)
            .ok_or_else(|| Error::new(format!("{queue} has no leader in:\n{table}")))
    }

    /// Kills a node, deletes its data, and adds it to the cluster and to all quorum queues again.
    pub fn replace_disk(&self, index: usize) -> Result<()> {
        let (node, peer) = (&self.nodes[index], &self.nodes[(index + 1) % 3]);
        let (name, data) = (node.server.node_name(), node.server.folder.join("data"));
        node.kill()?;
        fs::remove_dir_all(&data).with_context(|| format!("removing {}", data.display()))?;
        peer.ctl(&["forget_cluster_node", &name])?;
        node.start_again()?;
        join(node, peer)?;
        peer.ctl(&["eval", &format!("rabbit_quorum_queue:grow('{name}', <<\".*\">>, <<\".*\">>, all).")])
            .map(drop)
    }
}

fn join(node: &Node, peer: &Node) -> Result<()> {
    node.ctl(&["stop_app"])?;
    node.ctl(&["join_cluster", &peer.server.node_name()])?;
    node.ctl(&["start_app"]).map(drop)
}
