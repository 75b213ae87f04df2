use super::server::PostgresServer;
use super::url_at;
use crate::error::Result;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};

const URL: &str = "AFTERCOMMIT_POSTGRES_URL";

/// The PostgreSQL server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_POSTGRES_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |server_set| url_at(server(server_set).port))
}

fn server(server_set: &ServerSet) -> PostgresServer {
    PostgresServer {
        folder: server_set.folder().join(Shared.name()),
        port: server_set.port(32),
        // Commits stay durable, as in production, because the benchmarks use this server.
        config: "max_connections = 300\nshared_buffers = 256MB\nmax_wal_size = 2GB\n".to_owned(),
    }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "postgres"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["postgresql"]
    }

    fn is_installed(&self) -> bool {
        super::server::programs().is_ok()
    }

    fn version(&self) -> Result<String> {
        super::server::version()
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(server(server_set))
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        vec![(URL, url_at(server(server_set).port))]
    }
}
