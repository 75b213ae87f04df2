use super::JARS;
use super::config::{Ports, Settings};
use super::node::{Node, NodeOptions};
use super::operator::Operator;
use super::server::{PulsarServer, memory};
use crate::error::{Error, Result};
use crate::programs::version_in;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};
use crate::wait::Progress;

const URL: &str = "AFTERCOMMIT_PULSAR_URL";

/// The Pulsar server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_PULSAR_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |server_set| ports(server_set).url())
}

/// The REST API of [`url`], without a path.
pub fn admin_url() -> Result<String> {
    let url = url()?;
    admin_of(&url).ok_or_else(|| Error::new(format!("{URL} has no admin=http://HOST:PORT")))
}

/// An operator for the shared server.
pub fn operator() -> Result<Operator> {
    Ok(Operator::at(&admin_url()?, None))
}

fn admin_of(url: &str) -> Option<String> {
    let (_, query) = url.split_once('?')?;
    query.split('&').find_map(|pair| pair.strip_prefix("admin=")).map(str::to_owned)
}

fn ports(server_set: &ServerSet) -> Ports {
    Ports { pulsar: server_set.port(94), web: server_set.port(95), bookie: server_set.port(96) }
}

fn server(server_set: &ServerSet) -> PulsarServer {
    let settings = Settings {
        ports: ports(server_set),
        proxied: Vec::new(),
        tls: None,
        secret: None,
        extra: String::new(),
    };
    let java = ["-XX:+UseSerialGC", "-Xmx512m"].map(str::to_owned).into_iter().chain(memory()).collect();
    PulsarServer { folder: server_set.folder().join(Shared.name()), settings, java }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "pulsar"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["openjdk-17-jre-headless", "maven"]
    }

    fn is_shared_in_quick_tier(&self) -> bool {
        false
    }

    fn is_installed(&self) -> bool {
        JARS.has_packages()
    }

    fn finish_install(&self, progress: Progress<'_>) -> Result<()> {
        JARS.fetch(progress)?;
        JARS.archive(progress, |option| Node::start_with(NodeOptions::default(), Some(option))?.stop())
    }

    fn version(&self) -> Result<String> {
        version_in(&JARS.installed()?.join("libs"), "pulsar-broker")
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(server(server_set))
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        vec![(URL, ports(server_set).url())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_url_is_read_from_the_query() {
        let ports = Ports { pulsar: 1, web: 2, bookie: 3 };
        assert_eq!(admin_of(&ports.url()).as_deref(), Some("http://127.0.0.1:2"));
        assert_eq!(admin_of("pulsar://a?token=x&admin=https://b:1").as_deref(), Some("https://b:1"));
        assert_eq!(admin_of("pulsar://a"), None);
    }
}
