use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use rustix::process::Signal;

use super::server::{PostgresServer, server_user};
use super::url_at;
use crate::error::{Context, Result};
use crate::services::proxied::port;
use crate::services::{Certificates, PrivateNode, Server};

/// The configuration of a private PostgreSQL node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for postgresql.conf. They override the defaults, in which `fsync` and `synchronous_commit` are on.
    pub extra_config: &'a str,
}

/// A PostgreSQL shutdown mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// Rolls back transactions, ends sessions and flushes all data.
    Fast,
    /// Exits without flushing, so the next start runs crash recovery.
    Immediate,
}

/// A private PostgreSQL node.
///
/// It listens on 127.0.0.1 with trust authentication. The superuser and the database are both named `aftercommit`.
/// `kill` also kills all sessions, like a power failure that loses no written data.
pub type Node = PrivateNode<PostgresServer>;

impl Node {
    /// Starts a node and waits until it answers a query.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        let configure = |folder, ports: &mut _| {
            Ok(PostgresServer { folder, port: port(ports)?, config: config(options) })
        };
        Self::create("postgres", "QUIT", configure)?.started()
    }

    /// Starts a streaming standby of this node. It is asynchronous until `synchronous_standby_names` is set here.
    pub fn start_standby(&self) -> Result<Self> {
        let configure = |folder, ports: &mut _| {
            let server = PostgresServer { folder, port: port(ports)?, config: self.server.config.clone() };
            server.copy_from(self.port()).map(|()| server)
        };
        Self::create("postgres", "QUIT", configure)?.started()
    }

    /// `postgres://aftercommit@127.0.0.1:PORT/aftercommit`
    #[must_use]
    pub fn url(&self) -> String {
        url_at(self.server.port)
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.server.port
    }

    /// Stops the server and waits for it to exit.
    pub fn stop(&self, how: Shutdown) -> Result<()> {
        self.server.end(match how {
            Shutdown::Fast => Signal::INT,
            Shutdown::Immediate => Signal::QUIT,
        })
    }

    /// Stops the server and starts it again.
    pub fn restart(&self, how: Shutdown) -> Result<()> {
        self.stop(how)?;
        self.start_again()
    }

    /// Replaces the extra lines of postgresql.conf, with effect from the next start.
    pub fn configure(&mut self, options: NodeOptions<'_>) {
        self.server.config = config(options);
    }

    /// Restarts the server with TLS. It accepts the client certificate of the returned authority.
    pub fn enable_tls(&self) -> Result<Certificates> {
        let certificates = Certificates::generate(&self.server.folder)?;
        // PostgreSQL refuses a key that other users can read.
        let (key, user) = (certificates.server_key(), server_user()?);
        fs::set_permissions(&key, Permissions::from_mode(0o600))
            .and_then(|()| chown(&key, user.map(|user| user.uid), None))
            .with_context(|| format!("restricting access to {}", key.display()))?;
        for (name, file) in
            [("cert", certificates.server_certificate()), ("key", key), ("ca", certificates.authority())]
        {
            self.sql(&format!("ALTER SYSTEM SET ssl_{name}_file = '{}'", file.display()))?;
        }
        self.sql("ALTER SYSTEM SET ssl = on")?;
        self.restart(Shutdown::Fast).map(|()| certificates)
    }

    /// Runs SQL with `psql` as the superuser. Returns the rows without a header, with `|` between columns.
    pub fn sql(&self, sql: &str) -> Result<String> {
        self.server.query("aftercommit", sql)
    }
}

fn config(options: NodeOptions<'_>) -> String {
    // In files, so that a killed node leaves nothing in /dev/shm.
    format!(
        "max_connections = 100\nshared_buffers = 32MB\ndynamic_shared_memory_type = mmap\n{}",
        options.extra_config
    )
}
