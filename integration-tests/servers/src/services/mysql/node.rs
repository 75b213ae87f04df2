use super::flavor::Flavor;
use super::server::MySqlServer;
use super::url_at;
use crate::error::Result;
use crate::services::proxied::port;
use crate::services::{Certificates, PrivateNode, Server as _, Service as _};

/// The configuration of a private MySQL or MariaDB node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// The server to run.
    pub flavor: Flavor,
    /// Lines for the `[mysqld]` section. They override the defaults, with which commits are durable.
    pub extra_config: &'a str,
}

/// A private MySQL or MariaDB node.
///
/// It listens on 127.0.0.1. The database and the user, who has all privileges and no password, are both named
/// `aftercommit`.
pub type Node = PrivateNode<MySqlServer>;

impl Node {
    /// Starts a node and waits until it accepts a query.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        let NodeOptions { flavor, extra_config } = options;
        let configure = |folder, ports: &mut _| {
            Ok(MySqlServer { flavor, folder, port: port(ports)?, config: extra_config.to_owned() })
        };
        Self::create(flavor.name(), "KILL", configure)?.started()
    }

    /// `mysql://aftercommit@127.0.0.1:PORT/aftercommit`
    #[must_use]
    pub fn url(&self) -> String {
        url_at(self.server.port)
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.server.port
    }

    /// Shuts the server down gracefully and waits for it to exit.
    pub fn stop(&self) -> Result<()> {
        self.server.stop()
    }

    /// Stops the server and starts it again.
    pub fn restart(&self) -> Result<()> {
        self.stop()?;
        self.start_again()
    }

    /// Replaces the extra lines of the configuration, with effect from the next start.
    pub fn configure(&mut self, extra_config: &str) {
        extra_config.clone_into(&mut self.server.config);
    }

    /// Restarts the server with a certificate of the returned authority, whose client certificate it accepts.
    ///
    /// Until then MySQL uses a certificate that it generated itself, and MariaDB 10.11 has no TLS.
    pub fn enable_tls(&mut self) -> Result<Certificates> {
        let certificates = Certificates::generate(&self.server.folder)?;
        self.server.config += &format!(
            "\nssl_cert = {}\nssl_key = {}\nssl_ca = {}\n",
            certificates.server_certificate().display(),
            certificates.server_key().display(),
            certificates.authority().display()
        );
        self.restart().map(|()| certificates)
    }

    /// Runs SQL with the command-line client. Returns the rows without a header, with a tab between columns.
    pub fn sql(&self, sql: &str) -> Result<String> {
        self.server.query(sql)
    }
}
