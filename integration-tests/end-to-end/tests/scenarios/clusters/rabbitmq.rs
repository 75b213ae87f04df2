use aftercommit_core::Destination;
use test_servers::services::rabbitmq;

use super::{Cluster, SOURCE};

impl Cluster for rabbitmq::Cluster {
    fn url(&self) -> String {
        self.nodes()[0].amqp_url()
    }

    fn destination(&self) -> Destination {
        Destination::new("").with_routing_key(SOURCE)
    }

    fn leader(&self) -> usize {
        self.leader(SOURCE).unwrap()
    }

    fn kill(&self, node: usize) {
        self.nodes()[node].kill().unwrap();
    }

    fn restart(&self, node: usize) {
        self.nodes()[node].start_again().unwrap();
    }

    fn replace_disk(&self, node: usize) {
        self.replace_disk(node).unwrap();
    }

    fn is_replicated(&self) -> Result<(), String> {
        let table =
            self.nodes()[0].ctl(&["list_queues", "--silent", "name", "online"]).map_err(|e| e.to_string())?;
        let online: Vec<_> = table.lines().map(|line| line.matches('@').count()).collect();
        if online == [3, 3, 3] { Ok(()) } else { Err(table) }
    }
}
