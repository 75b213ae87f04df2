use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::node::Node;
use super::server::server_user;
use super::url_at;
use crate::error::{Context, Error, Result};
use crate::ports::must_be_free;
use crate::process::detached;
use crate::services::proxied::port;
use crate::services::{Identity, PrivateNode, Server};
use crate::wait::Progress;

/// Where Debian installs it, which is not on an ordinary user's `PATH`.
const PROGRAM: &str = "/usr/sbin/pgbouncer";

/// A private PgBouncer in transaction mode, with otherwise default settings. Before 1.21 it has no prepared statements.
pub type Pooler = PrivateNode<PoolerServer>;

#[derive(Debug)]
pub struct PoolerServer {
    folder: PathBuf,
    port: u16,
    server_port: u16,
    pool_size: usize,
}

impl Pooler {
    /// Starts a pooler with `pool_size` connections to the node, and waits until it accepts clients.
    pub fn start(node: &Node, pool_size: usize) -> Result<Self> {
        let configure = |folder, ports: &mut _| {
            Ok(PoolerServer { folder, port: port(ports)?, server_port: node.port(), pool_size })
        };
        Self::create("pgbouncer", "KILL", configure)?.started()
    }

    /// `postgres://aftercommit@127.0.0.1:PORT/aftercommit`
    #[must_use]
    pub fn url(&self) -> String {
        url_at(self.server.port)
    }

    /// Whether PgBouncer is installed.
    #[must_use]
    pub fn is_installed() -> bool {
        Path::new(PROGRAM).exists()
    }
}

impl Server for PoolerServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "pgbouncer", folder: &self.folder, port: self.port }
    }

    fn prepare(&self, _: Progress<'_>) -> Result<Command> {
        if !Pooler::is_installed() {
            return Err(Error::new("PgBouncer is not installed: run `cargo xtask setup`"));
        }
        must_be_free(self.port, "PgBouncer")?;
        let Self { port, server_port, pool_size, .. } = self;
        let config = format!(
            "[databases]\n* = host=127.0.0.1 port={server_port} user=aftercommit\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = transaction\ndefault_pool_size = {pool_size}\n"
        );
        let file = self.folder.join("pgbouncer.ini");
        fs::write(&file, config).with_context(|| format!("writing {}", file.display()))?;
        let mut pgbouncer = detached(PROGRAM, server_user()?.as_ref());
        pgbouncer.arg(file);
        Ok(pgbouncer)
    }

    fn probe(&self) -> Result<()> {
        TcpStream::connect(("127.0.0.1", self.port))
            .map(drop)
            .with_context(|| "connecting to PgBouncer".to_owned())
    }
}
