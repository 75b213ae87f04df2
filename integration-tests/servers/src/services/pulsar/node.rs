use std::time::SystemTime;

use super::config::{Ports, Settings, Tls};
use super::operator::Operator;
use super::server::{PulsarServer, memory};
use super::token::Secret;
use crate::error::Result;
use crate::services::certificates::Certificates;
use crate::services::jars::short_lived_options;
use crate::services::proxied::{Proxied, port};
use crate::services::{PrivateNode, Server};

/// The configuration of a private Pulsar node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for standalone.conf. They override the defaults.
    pub extra_config: &'a str,
    /// The number of listeners for tests with a proxy.
    pub proxied: usize,
    /// Whether to open TLS ports in addition to the plain ones.
    pub tls: bool,
    /// Whether to require token authentication and authorisation. The subject `operator` is a superuser.
    pub tokens: bool,
}

/// A private standalone Pulsar node, without automatic topic creation or deletion.
///
/// A start takes at least five seconds and a heap of up to 512 MB, so share a node between tests that do not interfere
/// with each other. `kill` keeps confirmed messages but loses the acknowledgements of the last few seconds.
pub type Node = PrivateNode<PulsarServer>;

impl Node {
    /// Starts a node and waits until it is ready.
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::start_with(options, None)
    }

    /// `java` is an extra JVM option.
    pub(super) fn start_with(options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        let node = Self::create("pulsar", "KILL", |folder, reserved| {
            let ports = Ports { pulsar: port(reserved)?, web: port(reserved)?, bookie: port(reserved)? };
            let proxied = Proxied::reserve(options.proxied, reserved)?;
            let tls = || {
                let (pulsar, web) = (port(reserved)?, port(reserved)?);
                Certificates::generate(&folder).map(|certificates| Tls { pulsar, web, certificates })
            };
            let settings = Settings {
                ports,
                proxied,
                tls: options.tls.then(tls).transpose()?,
                secret: options.tokens.then(Secret::random).transpose()?,
                extra: options.extra_config.to_owned(),
            };
            let java = short_lived_options("-Xmx512m").into_iter().chain(memory()).chain(java).collect();
            Ok(PulsarServer { folder, settings, java })
        });
        node?.started()
    }

    /// `pulsar://127.0.0.1:PORT?admin=http://127.0.0.1:PORT` of the listener without a proxy.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.settings.ports.url()
    }

    /// `http://127.0.0.1:PORT` of the REST API, without a path.
    #[must_use]
    pub fn admin_url(&self) -> String {
        self.server.settings.ports.admin_url()
    }

    /// The port of the binary protocol.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.server.settings.ports.pulsar
    }

    /// `pulsar+ssl://localhost:PORT?admin=https://localhost:PORT`, if TLS is enabled.
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        let tls = self.server.settings.tls.as_ref()?;
        Some(format!("pulsar+ssl://localhost:{}?admin=https://localhost:{}", tls.pulsar, tls.web))
    }

    /// The certificates, if TLS is enabled.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.server.settings.tls.as_ref().map(|tls| &tls.certificates)
    }

    /// A token for this subject, if tokens are enabled.
    #[must_use]
    pub fn token(&self, subject: &str) -> Option<String> {
        self.server.settings.secret.as_ref().map(|secret| secret.token(subject))
    }

    /// A token for this subject that expires at `end`, if tokens are enabled.
    #[must_use]
    pub fn token_until(&self, subject: &str, end: SystemTime) -> Option<String> {
        self.server.settings.secret.as_ref().map(|secret| secret.token_until(subject, end))
    }

    /// The listeners for tests with a proxy.
    #[must_use]
    pub fn proxied(&self) -> &[Proxied] {
        &self.server.settings.proxied
    }

    /// Shuts the broker down gracefully, which persists all acknowledgements, and waits for it to exit.
    pub fn stop(&self) -> Result<()> {
        self.server.stop()
    }

    /// An operator authenticated as the superuser.
    #[must_use]
    pub fn operator(&self) -> Operator {
        self.server.operator()
    }
}
