use super::JARS;
use super::config::{Ports, Settings};
use super::node::{Node, NodeOptions};
use super::operator::Operator;
use super::server::{PulsarServer, memory};
use crate::error::{Error, Result};
use crate::programs::version_in;
use crate::services::shared::variable;
use crate::services::{Place, Server, Service};
use crate::wait::Say;

const URL: &str = "AFTERCOMMIT_PULSAR_URL";

/// The Pulsar server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_PULSAR_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |place| ports(place).url())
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

fn ports(place: &Place) -> Ports {
    Ports { pulsar: place.port(94), web: place.port(95), bookie: place.port(96) }
}

fn server(place: &Place) -> PulsarServer {
    let settings =
        Settings { ports: ports(place), proxied: Vec::new(), tls: None, secret: None, extra: String::new() };
    let java = ["-XX:+UseSerialGC", "-Xmx512m"].map(str::to_owned).into_iter().chain(memory()).collect();
    PulsarServer { folder: place.folder().join(Shared.name()), settings, java }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "pulsar"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["openjdk-17-jre-headless", "maven"]
    }

    fn is_installed(&self) -> bool {
        JARS.has_packages()
    }

    fn complete(&self, say: Say<'_>) -> Result<()> {
        JARS.fetch(say)?;
        JARS.archive(say, |option| Node::start_with(NodeOptions::default(), Some(option))?.stop())
    }

    fn version(&self) -> Result<String> {
        version_in(&JARS.installed()?.join("libs"), "pulsar-broker")
    }

    fn server(&self, place: &Place) -> Box<dyn Server> {
        Box::new(server(place))
    }

    fn variables(&self, place: &Place) -> Vec<(&'static str, String)> {
        vec![(URL, ports(place).url())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_names_the_rest_api() {
        let ports = Ports { pulsar: 1, web: 2, bookie: 3 };
        assert_eq!(admin_of(&ports.url()).as_deref(), Some("http://127.0.0.1:2"));
        assert_eq!(admin_of("pulsar://a?token=x&admin=https://b:1").as_deref(), Some("https://b:1"));
        assert_eq!(admin_of("pulsar://a"), None);
    }
}
