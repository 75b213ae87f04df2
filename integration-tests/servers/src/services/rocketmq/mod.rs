//! Apache RocketMQ with name server, broker and gRPC proxy in one process: the shared server, and private nodes.

mod node;
mod operator;
mod server;
mod shared;

use std::sync::LazyLock;

pub use super::certificates::Certificates;
pub use node::{Node, NodeOptions};
pub use operator::{Depth, Operator};
pub use server::{ACCESS_KEY, SECRET_KEY};
pub use shared::{Shared, java_client, operator, url};

use super::jars::Jars;

/// The version in pom.xml.
const DEFAULT_VERSION: &str = "5.3.3";
/// The server that `AFTERCOMMIT_ROCKETMQ_VERSION` selects. Each version has its own folders for jars and data.
static JARS: LazyLock<Jars> = LazyLock::new(|| {
    let default = Jars { title: "RocketMQ", name: "rocketmq", pom: include_str!("pom.xml") };
    match &*std::env::var("AFTERCOMMIT_ROCKETMQ_VERSION").unwrap_or_default() {
        "" | DEFAULT_VERSION => default,
        version => Jars {
            name: format!("rocketmq-{version}").leak(),
            pom: default.pom.replace(DEFAULT_VERSION, version).leak(),
            ..default
        },
    }
});
/// Separate from the server's jars, because it bundles other versions of the same classes.
const CLIENT: Jars =
    Jars { title: "RocketMQ's Java client", name: "rocketmq-client", pom: include_str!("client.pom.xml") };
const MAIN: (&str, &str) = ("Standalone", include_str!("Standalone.java"));
