use super::flavor::Flavor;
use super::server::MySqlServer;
use super::url_at;
use crate::error::Result;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};

/// The shared server's URL: `AFTERCOMMIT_MYSQL_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    Flavor::MySql.url()
}

impl Flavor {
    /// The URL of this flavor's shared server.
    pub fn url(self) -> Result<String> {
        variable(self.variable(), |server_set| url_at(self.port(server_set)))
    }

    const fn variable(self) -> &'static str {
        match self {
            Self::MySql => "AFTERCOMMIT_MYSQL_URL",
            Self::MariaDb => "AFTERCOMMIT_MARIADB_URL",
        }
    }

    const fn port(self, server_set: &ServerSet) -> u16 {
        match self {
            Self::MySql => server_set.port(6),
            Self::MariaDb => server_set.port(7),
        }
    }
}

impl Service for Flavor {
    fn name(&self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }

    /// Unlike `mariadb-server`, these contain no system service.
    fn packages(&self) -> &'static [&'static str] {
        &["mariadb-server-core", "mariadb-client-core"]
    }

    fn is_optional(&self) -> bool {
        *self == Self::MariaDb
    }

    fn is_installed(&self) -> bool {
        self.programs().is_ok()
    }

    fn version(&self) -> Result<String> {
        self.programs()?.version()
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(MySqlServer {
            flavor: *self,
            folder: server_set.folder().join(self.name()),
            port: self.port(server_set),
            // Prepared statements are limited per server, and each connection caches up to 100.
            config:
                "max_connections = 500\nmax_prepared_stmt_count = 65536\ninnodb_buffer_pool_size = 256M\n"
                    .to_owned(),
        })
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        vec![(self.variable(), url_at(self.port(server_set)))]
    }
}
