use rustix::process::Signal;

use super::bootstrap_at;
use super::config::Settings;
use super::listener::Listener;
use super::node::{Node, NodeOptions};
use super::program;
use super::server::Server;
use crate::error::Result;
use crate::programs::version_in;
use crate::services::{Condition, Place, Service};
use crate::wait::Say;

const URL: &str = "AFTERCOMMIT_KAFKA_URL";

/// The Kafka server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// Where tests find the shared server: `AFTERCOMMIT_KAFKA_URL`, or `kafka://127.0.0.1:PORT` with the port that
/// `cargo xtask services up` uses.
///
/// # Errors
///
/// When `AFTERCOMMIT_PORT_BASE` is no usable number.
pub fn url() -> Result<String> {
    match std::env::var(URL) {
        Ok(url) => Ok(url),
        Err(_) => Ok(url_at(server(&Place::from_env()?).port)),
    }
}

/// The `HOST:PORT` (several, separated by commas, where the URL has several) of [`url`].
///
/// # Errors
///
/// As [`url`].
pub fn bootstrap() -> Result<String> {
    url().map(|url| hosts(&url).to_owned())
}

fn hosts(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    authority.rsplit_once('@').map_or(authority, |(_, hosts)| hosts)
}

fn url_at(port: u16) -> String {
    format!("kafka://{}", bootstrap_at(port))
}

fn server(place: &Place) -> Server {
    let port = place.port(92);
    let settings = Settings {
        listeners: vec![Listener::plain("OPERATOR", port)],
        controller: place.port(93),
        logins: String::new(),
        certificates: None,
        extra: String::new(),
    };
    let folder = place.folder().join(Shared.name());
    Server {
        cluster_id: None,
        folder,
        port,
        settings,
        format: Vec::new(),
        java: ["-Xms512m", "-Xmx512m"].map(str::to_owned).to_vec(),
    }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "kafka"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["openjdk-17-jdk-headless", "maven"]
    }

    fn is_installed(&self) -> bool {
        program::has_packages()
    }

    fn complete(&self, say: Say<'_>) -> Result<()> {
        program::fetch(say)?;
        program::JARS.archive(say, |option| Node::start_with(NodeOptions::default(), Some(option))?.stop())
    }

    fn version(&self) -> Result<String> {
        version_in(&program::JARS.installed()?.join("libs"), "kafka-tools")
    }

    fn condition(&self, place: &Place) -> Condition {
        let server = server(place);
        let Some(process) = server.process() else {
            return Condition::Stopped;
        };
        match server.probe() {
            Ok(()) => Condition::Ready { pid: process.pid() },
            Err(e) => Condition::Unready { pid: process.pid(), why: e.to_string() },
        }
    }

    fn start(&self, place: &Place, say: Say<'_>) -> Result<()> {
        server(place).start(say)
    }

    fn stop(&self, place: &Place) -> Result<bool> {
        let server = server(place);
        let ran = server.process().is_some();
        server.stop(Signal::TERM)?;
        Ok(ran)
    }

    fn variables(&self, place: &Place) -> Vec<(&'static str, String)> {
        vec![(URL, url_at(server(place).port))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_what_is_neither_login_nor_path() {
        assert_eq!(hosts("kafka://127.0.0.1:25492"), "127.0.0.1:25492");
        assert_eq!(hosts("kafka://me:pw@a:1,b:2/?x=y"), "a:1,b:2");
        assert_eq!(hosts("a:1"), "a:1");
    }
}
