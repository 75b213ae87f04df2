use std::process::Command;
use std::time::Duration;

use super::config::{Settings, logins, scram};
use super::listener::{Listener, Security, User};
use super::operator::Operator;
use super::server::KafkaServer;
use super::{bootstrap_at, program};
use crate::error::Result;
use crate::process::run;
use crate::services::certificates::Certificates;
use crate::services::jars::short_lived_options;
use crate::services::proxied::{Proxied, port};
use crate::services::{PrivateNode, Server};

/// The configuration of a private Kafka node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for server.properties. They override the defaults.
    pub extra_config: &'a str,
    /// The number of listeners for tests with a proxy.
    pub proxied: usize,
    /// Listeners with TLS or SASL, at most one of each kind.
    pub secured: &'a [Security],
    /// Accounts for PLAIN and SCRAM authentication.
    pub users: &'a [User<'a>],
}

/// A private Kafka node that is both broker and controller, without automatic topic creation.
///
/// A start takes several seconds and a heap of up to 512 MB, so share a node between tests that do not interfere with
/// each other.
pub type Node = PrivateNode<KafkaServer>;

impl Node {
    /// Starts a node and waits until it is ready.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::prepare(options, None)?.started()
    }

    /// Reserves the ports and the folder without starting the server. `java` is an extra JVM option.
    pub(super) fn prepare(options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        Self::create("kafka", "KILL", |folder, ports| {
            let (own, controller) = (port(ports)?, port(ports)?);
            let mut listeners = vec![Listener::plain("OPERATOR", own)];
            let proxied = Proxied::reserve(options.proxied, ports)?;
            listeners
                .extend(proxied.iter().enumerate().map(|(number, pair)| Listener::proxied(number, *pair)));
            for &security in options.secured {
                listeners.push(Listener::secured(security, port(ports)?));
            }
            let with_tls = options.secured.iter().any(|security| security.is_tls());
            let certificates = if with_tls { Some(Certificates::generate(&folder)?) } else { None };
            let settings = Settings {
                listeners,
                controller,
                logins: logins(options.users),
                certificates,
                extra: options.extra_config.to_owned(),
            };
            let java = short_lived_options("-Xmx512m").into_iter().chain(java).collect();
            let format = scram(options.users);
            Ok(KafkaServer { folder, port: own, settings, proxied, format, java, cluster_id: None })
        })
    }

    /// `127.0.0.1:PORT` of the listener without proxy, TLS or SASL.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        bootstrap_at(self.server.port)
    }

    /// The listeners for tests with a proxy.
    #[must_use]
    pub fn proxied(&self) -> &[Proxied] {
        &self.server.proxied
    }

    /// `localhost:PORT` of the listener with this security, if one was configured.
    #[must_use]
    pub fn secured(&self, security: Security) -> Option<String> {
        let mut listeners = self.server.settings.listeners.iter();
        listeners.find(|listener| listener.security == Some(security)).map(|found| found.advertised.clone())
    }

    /// The certificates, if a listener uses TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.server.settings.certificates.as_ref()
    }

    /// Shuts the broker down gracefully and waits for it to exit.
    pub fn stop(&self) -> Result<()> {
        self.server.stop()
    }

    /// Replaces the extra lines of server.properties, with effect from the next start.
    pub fn configure(&mut self, extra_config: &str) {
        extra_config.clone_into(&mut self.server.settings.extra);
    }

    /// Runs one of Kafka's command line tools, such as `org.apache.kafka.tools.TopicCommand`, and returns its output.
    /// Each run takes a second or two, so prefer [`Operator`] where it suffices.
    pub fn tool(&self, class: &str, args: &[&str]) -> Result<String> {
        let mut java = program::JARS.java(&short_lived_options("-Xmx128m"), Command::new("java"))?;
        java.arg(class).args(args).current_dir(&self.server.folder);
        run(java)
    }

    /// Starts an operator for this node. Its process takes two seconds to start, so reuse it.
    pub fn operator(&self) -> Result<Operator> {
        Operator::at(&self.bootstrap(), Duration::from_secs(10))
    }
}
