//! The server that all tests share. Delivery, durability and retention have RocketMQ's default settings.

use std::process::Command;

use super::server::{Ports, RocketMqServer};
use super::{CLIENT, JARS, MAIN, Node, NodeOptions, Operator};
use crate::error::Result;
use crate::programs::{on_path, version_in};
use crate::services::jars::short_lived;
use crate::services::shared::variable;
use crate::services::{Place, Server, Service};
use crate::wait::Say;

const URL: &str = "AFTERCOMMIT_ROCKETMQ_URL";

/// The RocketMQ server that all tests share.
#[derive(Debug)]
pub struct Shared;

/// The shared server's URL: `AFTERCOMMIT_ROCKETMQ_URL`, or that of the server from `cargo xtask services up`.
pub fn url() -> Result<String> {
    variable(URL, |place| ports(place).url())
}

/// An operator for the server from `cargo xtask services up`. Other servers do not have its API.
pub fn operator() -> Result<Operator> {
    Ok(Operator::at(&ports(&Place::from_env()?).operator_url()))
}

/// The command that runs a program, given as class name and source, with Apache's Java client.
pub fn java_client(program: (&str, &str)) -> Result<Command> {
    let mut options = short_lived("-Xmx256m");
    options.push(format!("-Drocketmq.log.root={}", CLIENT.home()?.join("logs").display()));
    CLIENT.program(program, &options, Command::new("java"))
}

fn ports(place: &Place) -> Ports {
    let [name_server, broker, replication, grpc, operator] = [76, 79, 80, 81, 82].map(|at| place.port(at));
    Ports { grpc, name_server, broker, replication, operator }
}

impl Service for Shared {
    fn name(&self) -> &'static str {
        "rocketmq"
    }

    fn packages(&self) -> &'static [&'static str] {
        &["openjdk-17-jdk-headless", "maven"]
    }

    fn is_installed(&self) -> bool {
        on_path("javac") && JARS.has_packages() && CLIENT.has_packages()
    }

    fn complete(&self, say: Say<'_>) -> Result<()> {
        JARS.fetch(say)?;
        CLIENT.fetch(say)?;
        JARS.compile(MAIN)?;
        JARS.archive(say, |option| Node::start_with(NodeOptions::default(), Some(option))?.stop())
    }

    fn version(&self) -> Result<String> {
        version_in(&JARS.installed()?.join("libs"), "rocketmq-broker")
    }

    fn server(&self, place: &Place) -> Box<dyn Server> {
        Box::new(RocketMqServer {
            folder: place.folder().join(JARS.name),
            ports: ports(place),
            broker_config: String::new(),
            proxy_config: serde_json::Value::Null,
            certificates: None,
            access_keys: false,
            java: ["-XX:+UseSerialGC", "-Xms256m", "-Xmx768m"].map(str::to_owned).to_vec(),
        })
    }

    fn variables(&self, place: &Place) -> Vec<(&'static str, String)> {
        vec![(URL, ports(place).url())]
    }
}
