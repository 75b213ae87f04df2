use super::server::{Ports, RabbitMqServer};
use super::{amqp_url_at, management_url_at};
use crate::error::Result;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};

const URL: &str = "AFTERCOMMIT_RABBITMQ_URL";
const MANAGEMENT_URL: &str = "AFTERCOMMIT_RABBITMQ_MANAGEMENT_URL";

/// Frequent statistics make bindings and policies visible sooner.
const CONFIG: &str = "collect_statistics_interval = 500\n";

/// The RabbitMQ server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's AMQP URL: `AFTERCOMMIT_RABBITMQ_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |server_set| amqp_url_at(server(server_set).ports.amqp))
}

/// The shared server's management URL, with credentials and without a path: `AFTERCOMMIT_RABBITMQ_MANAGEMENT_URL`, or
/// that of the server from `cargo xtask services up`.
pub fn management_url() -> Result<String> {
    variable(MANAGEMENT_URL, |server_set| management_url_at(server(server_set).ports.management))
}

/// An operator for the shared server.
pub fn operator() -> Result<super::Operator> {
    Ok(super::Operator::at(&management_url()?))
}

fn server(server_set: &ServerSet) -> RabbitMqServer {
    let ports = Ports {
        amqp: server_set.port(72),
        management: server_set.port(73),
        distribution: server_set.port(74),
        epmd: server_set.port(75),
    };
    let folder = server_set.folder().join(Shared.name());
    RabbitMqServer { folder, ports, config: CONFIG.to_owned(), epmd_folder: None }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "rabbitmq"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["rabbitmq-server"]
    }

    fn is_installed(&self) -> bool {
        super::program::script("rabbitmq-server").is_ok()
    }

    fn version(&self) -> Result<String> {
        super::program::version()
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(server(server_set))
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        let ports = server(server_set).ports;
        vec![(URL, amqp_url_at(ports.amqp)), (MANAGEMENT_URL, management_url_at(ports.management))]
    }
}
