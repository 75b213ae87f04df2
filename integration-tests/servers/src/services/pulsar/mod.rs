//! Apache Pulsar, standalone, broker and bookie in one process: the shared server, and private nodes.

mod config;
mod issuer;
mod node;
mod operator;
mod probe;
mod server;
mod shared;
mod token;

pub use super::certificates::Certificates;
pub use super::proxied::Proxied;
pub use issuer::start_issuer;
pub use node::{Node, NodeOptions};
pub use operator::{Backlog, Operator, Peeked, Start, Subscriber};
pub use shared::{Shared, admin_url, operator, url};

use super::jars::Jars;

const JARS: Jars = Jars { title: "Pulsar", name: "pulsar", pom: include_str!("pom.xml") };
