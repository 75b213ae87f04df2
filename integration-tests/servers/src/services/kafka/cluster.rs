use std::{fs, thread};

use super::node::{Node, NodeOptions};
use super::server::cluster_id;
use crate::error::{Context, Error, Result};

/// Three Kafka nodes, each broker and controller, for one test. `default.replication.factor` stays at Kafka's default of 1.
/// Dropping it removes them.
#[derive(Debug)]
pub struct Cluster {
    nodes: [Node; 3],
}

impl Cluster {
    /// Starts the nodes and waits until all are ready.
    pub fn start() -> Result<Self> {
        let prepare = || Node::prepare(NodeOptions::default(), None);
        let mut nodes = [prepare()?, prepare()?, prepare()?];
        let voter =
            |(index, node): (usize, &Node)| format!("{index}@127.0.0.1:{}", node.server.settings.controller);
        let voters = nodes.iter().enumerate().map(voter).collect::<Vec<_>>().join(",");
        let id = cluster_id()?;
        for (index, node) in nodes.iter_mut().enumerate() {
            node.configure(&format!(
                "node.id={index}\ncontroller.quorum.voters={voters}\noffsets.topic.replication.factor=3"
            ));
            node.server.cluster_id = Some(id.clone());
        }
        // Start them concurrently, because none is ready without a majority of controllers.
        thread::scope(|scope| {
            let starts = nodes.each_ref().map(|node| scope.spawn(|| node.start_again()));
            starts
                .into_iter()
                .try_for_each(|start| start.join().map_err(|_| Error::new("a start panicked"))?)
        })?;
        Ok(Self { nodes })
    }

    /// The nodes, by their `node.id`.
    #[must_use]
    pub const fn nodes(&self) -> &[Node; 3] {
        &self.nodes
    }

    /// The addresses of all nodes, separated by commas.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.nodes.each_ref().map(Node::bootstrap).join(",")
    }

    /// Kills a node, deletes its data and starts it again.
    pub fn replace_disk(&self, index: usize) -> Result<()> {
        let node = &self.nodes[index];
        let data = node.server.folder.join("data");
        node.kill()?;
        fs::remove_dir_all(&data).with_context(|| format!("removing {}", data.display()))?;
        node.start_again()
    }
}
