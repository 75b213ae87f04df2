use super::bootstrap_at;
use super::config::Settings;
use super::listener::Listener;
use super::node::{Node, NodeOptions};
use super::program;
use super::server::KafkaServer;
use crate::error::Result;
use crate::programs::version_in;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};
use crate::wait::Progress;

const URL: &str = "AFTERCOMMIT_KAFKA_URL";

/// The Kafka server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_KAFKA_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |server_set| url_at(server(server_set).port))
}

/// The comma-separated `HOST:PORT` list of [`url`].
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

fn server(server_set: &ServerSet) -> KafkaServer {
    let port = server_set.port(92);
    let settings = Settings {
        listeners: vec![Listener::plain("OPERATOR", port)],
        controller: server_set.port(93),
        logins: String::new(),
        certificates: None,
        extra: String::new(),
    };
    let folder = server_set.folder().join(Shared.name());
    KafkaServer {
        cluster_id: None,
        folder,
        port,
        settings,
        proxied: Vec::new(),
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

    fn is_shared_in_quick_tier(&self) -> bool {
        false
    }

    fn is_installed(&self) -> bool {
        program::has_packages()
    }

    fn finish_install(&self, progress: Progress<'_>) -> Result<()> {
        program::fetch(progress)?;
        program::JARS.archive(progress, |option| {
            Node::prepare(NodeOptions::default(), Some(option))?.started()?.stop()
        })
    }

    fn version(&self) -> Result<String> {
        version_in(&program::JARS.installed()?.join("libs"), "kafka-tools")
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(server(server_set))
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        vec![(URL, url_at(server(server_set).port))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_exclude_credentials_and_path() {
        assert_eq!(hosts("kafka://127.0.0.1:25492"), "127.0.0.1:25492");
        assert_eq!(hosts("kafka://me:pw@a:1,b:2/?x=y"), "a:1,b:2");
        assert_eq!(hosts("a:1"), "a:1");
    }
}
