//! The database server and the phases of its outage.

use std::net::{Ipv4Addr, SocketAddr};

use aftercommit_conformance::proxy::Proxy;
use xtask::services::postgres;

use crate::database::Database;
use crate::node::{self, Private};

/// How a connection attempt fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The server is down, and something like a load balancer accepts connections and drops them.
    Dropped,
    /// The port is closed.
    Refused,
    /// The server is running again but rejects connections.
    Denied,
}

impl Phase {
    /// The phases in order.
    pub(super) const ALL: [Self; 3] = [Self::Dropped, Self::Refused, Self::Denied];

    /// Whether [`Server::connection_attempts`] counts connection attempts in this phase.
    pub(super) fn counts_attempts(self) -> bool {
        self != Self::Refused
    }
}

pub(super) struct Server {
    node: Private<postgres::Node>,
    proxy: Proxy,
    /// Bypasses the proxy, for assertions.
    pub(super) db: Database,
}

impl Server {
    pub(super) async fn start() -> Self {
        let node = node::postgres("").await;
        let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, node.port()))).expect("a free port");
        let db = Database::create(&node.url(), "outage").await;
        Self { node, proxy, db }
    }

    /// The consumer's URL, through the proxy.
    pub(super) fn url(&self) -> String {
        self.db.with(|server| server.port(self.proxy.addr().port())).url()
    }

    /// Connections that the consumer opened, or tried to.
    pub(super) fn connection_attempts(&self) -> u64 {
        self.proxy.counts().connections
    }

    pub(super) async fn kill(&self) {
        self.node.call(|node| node.kill()).await;
    }

    pub(super) async fn enter(&self, phase: Phase) {
        match phase {
            Phase::Dropped => {}
            Phase::Refused => self.proxy.refuse(),
            Phase::Denied => {
                self.node.call(|node| node.start_again()).await;
                self.allow_connections(false).await;
                self.proxy.accept().expect("the port is still free");
            }
        }
    }

    pub(super) async fn recover(&self) {
        self.allow_connections(true).await;
    }

    async fn allow_connections(&self, is_allowed: bool) {
        // A session cannot disallow connections to its own database.
        let admin = self.db.with(|server| server.database("postgres"));
        admin.run(&format!("ALTER DATABASE aftercommit ALLOW_CONNECTIONS {is_allowed}")).await;
    }
}
