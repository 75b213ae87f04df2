//! Apache Kafka with KRaft: the shared server, private nodes and clusters.

mod admin;
mod cluster;
mod config;
mod listener;
mod node;
mod operator;
mod probe;
mod program;
mod server;
mod shared;

pub use super::certificates::Certificates;
pub use super::proxied::Proxied;
pub use cluster::Cluster;
pub use listener::{Security, User};
pub use node::{Node, NodeOptions};
pub use operator::{Ends, Group, Lag, Member, Operator};
pub use shared::{Shared, bootstrap, url};

fn bootstrap_at(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
