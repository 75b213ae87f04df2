//! Private nodes.

use serde_json::Value;

use super::server::{Ports, RocketMqServer};
use super::{Certificates, Operator};
use crate::error::Result;
use crate::ports::Reserved;
use crate::services::jars::short_lived_options;
use crate::services::proxied::port;
use crate::services::{PrivateNode, Server};

/// The configuration of a private RocketMQ node.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for broker.conf. They override the defaults.
    pub broker_config: &'a str,
    /// An object with settings of the proxy, such as `{"proxyMode": "cluster"}`.
    pub proxy_config: Value,
    /// Whether the proxy has a certificate from a test authority. It accepts plain text on the same port.
    pub tls: bool,
    /// Whether to require [`ACCESS_KEY`](super::ACCESS_KEY) and [`SECRET_KEY`](super::SECRET_KEY).
    pub access_keys: bool,
    /// The port of another node's name server, with which the broker registers instead. It then needs its own `brokerName`.
    pub joins: Option<u16>,
}

/// A private RocketMQ node. `kill` keeps confirmed messages, but loses the offsets of the last few seconds.
pub type Node = PrivateNode<RocketMqServer>;

impl Node {
    /// Starts a node and waits until it is ready.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::start_with(options, None)
    }

    /// `java` is an extra JVM option.
    pub(super) fn start_with(mut options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        let node = Self::create("rocketmq", "KILL", |folder, reserved| {
            let ports = Ports {
                broker: broker_port(reserved)?,
                grpc: port(reserved)?,
                name_server: port(reserved)?,
                replication: port(reserved)?,
                operator: port(reserved)?,
            };
            if let Some(other) = options.joins {
                options.proxy_config["namesrvAddr"] = format!("127.0.0.1:{other}").into();
            }
            Ok(RocketMqServer {
                certificates: options.tls.then(|| Certificates::generate(&folder)).transpose()?,
                folder,
                ports,
                broker_config: options.broker_config.to_owned(),
                proxy_config: options.proxy_config,
                access_keys: options.access_keys,
                java: short_lived_options("-Xmx768m").into_iter().chain(java).collect(),
            })
        });
        node?.started()
    }

    /// `rocketmq://127.0.0.1:PORT?nameserver=127.0.0.1:PORT`
    #[must_use]
    pub fn url(&self) -> String {
        self.server.ports.url()
    }

    /// The gRPC port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.server.ports.grpc
    }

    /// The name server's port.
    #[must_use]
    pub const fn name_server_port(&self) -> u16 {
        self.server.ports.name_server
    }

    /// The certificates, if TLS is enabled.
    #[must_use]
    pub const fn certificates(&self) -> Option<&Certificates> {
        self.server.certificates.as_ref()
    }

    /// Shuts the broker down gracefully, and waits for it to exit.
    pub fn stop(&self) -> Result<()> {
        self.server.stop()
    }

    /// An operator with all permissions.
    #[must_use]
    pub fn operator(&self) -> Operator {
        Operator::at(&self.server.ports.operator_url())
    }
}

/// Reserves ports until the one two below the last is reserved as well.
fn broker_port(reserved: &mut Vec<Reserved>) -> Result<u16> {
    loop {
        let last = port(reserved)?;
        if reserved.iter().any(|port| port.get() + 2 == last) {
            return Ok(last);
        }
    }
}
