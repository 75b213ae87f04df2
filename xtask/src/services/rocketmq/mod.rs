//! Apache RocketMQ with name server, broker and gRPC proxy in one process: the shared server, and private nodes.

mod node;
mod operator;
mod server;
mod shared;

pub use super::certificates::Certificates;
pub use node::{Node, NodeOptions};
pub use operator::{Depth, Operator};
pub use server::{ACCESS_KEY, SECRET_KEY};
pub use shared::{Shared, java_client, operator, url};

use super::jars::Jars;

const JARS: Jars = Jars { title: "RocketMQ", name: "rocketmq", pom: include_str!("pom.xml") };
/// Separate from the server's jars, because it bundles other versions of the same classes.
const CLIENT: Jars =
    Jars { title: "RocketMQ's Java client", name: "rocketmq-client", pom: include_str!("client.pom.xml") };
const MAIN: (&str, &str) = ("Standalone", include_str!("Standalone.java"));
