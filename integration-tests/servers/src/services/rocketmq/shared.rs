//! The server that all tests share. Delivery, durability and retention have RocketMQ's default settings.

use std::process::Command;

use super::server::{Ports, RocketMqServer};
use super::{CLIENT, JARS, MAIN, Node, NodeOptions, Operator};
use crate::error::Result;
use crate::programs::{on_path, version_in};
use crate::services::jars::short_lived_options;
use crate::services::shared::variable;
use crate::services::{Server, ServerSet, Service};
use crate::wait::Progress;

const URL: &str = "AFTERCOMMIT_ROCKETMQ_URL";

/// The RocketMQ server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_ROCKETMQ_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |server_set| ports(server_set).url())
}

/// An operator for the server from `cargo xtask services up`. Other servers do not have its API.
pub fn operator() -> Result<Operator> {
    Ok(Operator::at(&ports(&ServerSet::from_env()?).operator_url()))
}

/// The command that runs a program, given as class name and source, with Apache's Java client.
pub fn java_client(program: (&str, &str)) -> Result<Command> {
    let mut options = short_lived_options("-Xmx256m");
    options.push(format!("-Drocketmq.log.root={}", CLIENT.home()?.join("logs").display()));
    CLIENT.program(program, &options, Command::new("java"))
}

fn ports(server_set: &ServerSet) -> Ports {
    let [name_server, broker, replication, grpc, operator] =
        [76, 79, 80, 81, 82].map(|at| server_set.port(at));
    Ports { grpc, name_server, broker, replication, operator }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "rocketmq"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["openjdk-17-jdk-headless", "maven"]
    }

    fn is_shared_in_quick_tier(&self) -> bool {
        false
    }

    fn is_installed(&self) -> bool {
        on_path("javac") && JARS.has_packages() && CLIENT.has_packages()
    }

    fn finish_install(&self, progress: Progress<'_>) -> Result<()> {
        JARS.fetch(progress)?;
        CLIENT.fetch(progress)?;
        JARS.compile(MAIN)?;
        JARS.archive(progress, |option| Node::start_with(NodeOptions::default(), Some(option))?.stop())
    }

    fn version(&self) -> Result<String> {
        version_in(&JARS.installed()?.join("libs"), "rocketmq-broker")
    }

    fn server(&self, server_set: &ServerSet) -> Box<dyn Server> {
        Box::new(RocketMqServer {
            folder: server_set.folder().join(JARS.name),
            ports: ports(server_set),
            broker_config: String::new(),
            proxy_config: serde_json::Value::Null,
            certificates: None,
            access_keys: false,
            java: ["-XX:+UseSerialGC", "-Xms256m", "-Xmx768m"].map(str::to_owned).to_vec(),
        })
    }

    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)> {
        vec![(URL, ports(server_set).url())]
    }
}
