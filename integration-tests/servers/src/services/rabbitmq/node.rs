use rustix::process::Signal;

use super::server::{Ports, RabbitMqServer};
use super::{Depths, Operator, amqp_url_at, management_url_at};
use crate::error::Result;
use crate::services::proxied::port;
use crate::services::{PrivateNode, Server};

/// The configuration of a private RabbitMQ node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for rabbitmq.conf. Get ports for further listeners (TLS) from [`crate::ports::reserve`].
    pub extra_config: &'a str,
}

/// A private RabbitMQ node with its own epmd, the management plugin, and the user `guest:guest`.
///
/// A start takes about ten seconds, so share a node between tests that do not interfere with each other.
pub type Node = PrivateNode<RabbitMqServer>;

impl Node {
    /// Starts a node and waits until it answers AMQP and management requests.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::start_with_peer(options, None)
    }

    /// Starts a node that can form a cluster with `peer`.
    pub(super) fn start_with_peer(options: NodeOptions<'_>, peer: Option<&Self>) -> Result<Self> {
        let node = Self::create("rabbitmq", "KILL", |folder, reserved| {
            let mut next = || port(reserved);
            let [amqp, management, distribution, epmd] = [next()?, next()?, next()?, next()?];
            let epmd = peer.map_or(epmd, |peer| peer.server.ports.epmd);
            let epmd_folder = peer.map(|peer| peer.server.folder.clone());
            let ports = Ports { amqp, management, distribution, epmd };
            Ok(RabbitMqServer { folder, ports, config: options.extra_config.to_owned(), epmd_folder })
        });
        node?.started()
    }

    /// `amqp://guest:guest@127.0.0.1:PORT/%2f`
    #[must_use]
    pub fn amqp_url(&self) -> String {
        amqp_url_at(self.server.ports.amqp)
    }

    /// The AMQP port.
    #[must_use]
    pub const fn amqp_port(&self) -> u16 {
        self.server.ports.amqp
    }

    /// `http://guest:guest@127.0.0.1:PORT`, without a path.
    #[must_use]
    pub fn management_url(&self) -> String {
        management_url_at(self.server.ports.management)
    }

    /// An operator for this node.
    #[must_use]
    pub fn operator(&self) -> Operator {
        Operator::at(&self.management_url())
    }

    /// Shuts the broker down gracefully and waits for it to exit. epmd keeps running, since a cluster shares it.
    pub fn stop(&self) -> Result<()> {
        self.server.end(Signal::TERM)
    }

    /// Runs `rabbitmqctl` against this node and returns its output.
    pub fn ctl(&self, args: &[&str]) -> Result<String> {
        self.server.ctl(args)
    }

    /// Starts a reader of exact queue depths.
    pub fn depths(&self) -> Result<Depths> {
        Depths::of_node(&self.server)
    }
}
