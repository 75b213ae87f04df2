use super::server::PostgresServer;
use super::url_at;
use crate::error::Result;
use crate::services::shared::variable;
use crate::services::{Place, Server, Service};

const URL: &str = "AFTERCOMMIT_POSTGRES_URL";

/// The PostgreSQL server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_POSTGRES_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |place| url_at(server(place).port))
}

fn server(place: &Place) -> PostgresServer {
    PostgresServer {
        folder: place.folder().join(Shared.name()),
        port: place.port(32),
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

    fn server(&self, place: &Place) -> Box<dyn Server> {
        Box::new(server(place))
    }

    fn variables(&self, place: &Place) -> Vec<(&'static str, String)> {
        vec![(URL, url_at(server(place).port))]
    }
}
