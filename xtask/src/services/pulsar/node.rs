use std::time::SystemTime;

use rustix::process::Signal;

use super::config::{Ports, Settings, Tls};
use super::operator::Operator;
use super::server::{Server, memory};
use super::token::Secret;
use crate::error::{Error, Result};
use crate::ports::Reserved;
use crate::process::Process;
use crate::services::certificates::Certificates;
use crate::services::jars::short_lived;
use crate::services::private::{self, Keeper};
use crate::services::proxied::{Proxied, port};
use crate::wait::SILENT;

/// How a private Pulsar is set up.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for standalone.conf; they win over ours.
    pub extra_config: &'a str,
    /// How many listeners there are for tests with a proxy.
    pub proxied: usize,
    /// Whether there are ports with TLS beside those without.
    pub tls: bool,
    /// Whether clients need a token, and a permission for what they do. The subject `operator` may do everything.
    pub tokens: bool,
}

/// A standalone Pulsar for one test: own ports, own folder, no topic created or deleted by itself. Dropping it, or the
/// death of the test, removes it.
///
/// A start takes five seconds and more, and a heap of up to 512 MB: use one node for several tests where they do not
/// disturb each other.
#[derive(Debug)]
pub struct Node {
    server: Server,
    // Dropped in this order: the ports stay ours until the node is gone.
    _keeper: Keeper,
    _ports: Vec<Reserved>,
}

impl Node {
    /// Starts one and waits until it serves.
    ///
    /// # Errors
    ///
    /// When Pulsar is not installed or does not get ready (with the end of its log).
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::start_with(options, None)
    }

    pub(crate) fn start_with(options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        let mut reserved = Vec::new();
        let mut next = || port(&mut reserved);
        let ports = Ports { pulsar: next()?, web: next()?, bookie: next()? };
        let proxied = Proxied::reserve(options.proxied, &mut reserved)?;
        let folder = private::folder("pulsar")?;
        let keeper = Keeper::over(&folder, "KILL")?;
        let mut tls = || {
            let (pulsar, web) = (port(&mut reserved)?, port(&mut reserved)?);
            Ok(Tls { pulsar, web, certificates: Certificates::make(&folder)? })
        };
        let settings = Settings {
            ports,
            proxied,
            tls: options.tls.then(&mut tls).transpose()?,
            secret: options.tokens.then(Secret::random).transpose()?,
            extra: options.extra_config.to_owned(),
        };
        let java = short_lived("-Xmx512m").into_iter().chain(memory()).chain(java).collect();
        let server = Server { folder, settings, java };
        server.start(SILENT)?;
        Ok(Self { server, _keeper: keeper, _ports: reserved })
    }

    /// `pulsar://127.0.0.1:PORT?admin=http://127.0.0.1:PORT`, of the listener that is advertised as itself. It stays
    /// the same over restarts.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.settings.ports.url()
    }

    /// `http://127.0.0.1:PORT` of the REST API, without a path.
    #[must_use]
    pub fn admin_url(&self) -> String {
        self.server.settings.ports.admin_url()
    }

    /// The port of Pulsar's own protocol.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.server.settings.ports.pulsar
    }

    /// `pulsar+ssl://localhost:PORT?admin=https://localhost:PORT`, `None` when there is no TLS.
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        let tls = self.server.settings.tls.as_ref()?;
        Some(format!("pulsar+ssl://localhost:{}?admin=https://localhost:{}", tls.pulsar, tls.web))
    }

    /// The certificates, `None` when there is no TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.server.settings.tls.as_ref().map(|tls| &tls.certificates)
    }

    /// A token by which a client is this subject, `None` when there are none.
    #[must_use]
    pub fn token(&self, subject: &str) -> Option<String> {
        self.server.settings.secret.as_ref().map(|secret| secret.token(subject))
    }

    /// The same, worth nothing from then on.
    #[must_use]
    pub fn token_until(&self, subject: &str, end: SystemTime) -> Option<String> {
        self.server.settings.secret.as_ref().map(|secret| secret.token_until(subject, end))
    }

    /// The listeners for tests with a proxy, as many as were asked for.
    #[must_use]
    pub fn proxied(&self) -> &[Proxied] {
        &self.server.settings.proxied
    }

    /// The broker's process, `None` while it does not run.
    #[must_use]
    pub fn pid(&self) -> Option<i32> {
        self.server.process().map(|process| process.pid())
    }

    /// Closes the broker in good order, so that all it knows of acknowledgements is kept, and waits for its end.
    ///
    /// # Errors
    ///
    /// When the process cannot be signalled or does not end.
    pub fn stop(&self) -> Result<()> {
        self.server.stop()
    }

    /// Kills it hard, also while it is frozen. Messages that were confirmed are kept; acknowledgements of the last
    /// seconds are not.
    ///
    /// # Errors
    ///
    /// When the process cannot be signalled or does not end.
    pub fn kill(&self) -> Result<()> {
        self.server.end(Signal::KILL)
    }

    /// Starts it again on the same data and ports, and waits until it serves.
    ///
    /// # Errors
    ///
    /// When it does not get ready.
    pub fn start_again(&self) -> Result<()> {
        self.server.start(SILENT)
    }

    /// Stops its process where it is: connections stay open, and nobody answers.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn freeze(&self) -> Result<()> {
        self.process()?.freeze()
    }

    /// Lets a frozen process go on.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn thaw(&self) -> Result<()> {
        self.process()?.signal(Signal::CONT)
    }

    fn process(&self) -> Result<Process> {
        self.server.process().ok_or_else(|| Error::new("pulsar does not run"))
    }

    /// Replaces the extra lines of standalone.conf; they count from the next start on.
    pub fn configure(&mut self, extra_config: &str) {
        extra_config.clone_into(&mut self.server.settings.extra);
    }

    /// Somebody who may do everything, and looks and acts from outside, also over restarts of the node.
    #[must_use]
    pub fn operator(&self) -> Operator {
        self.server.operator()
    }
}
