use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::config::{Settings, logins, scram};
use super::listener::{Listener, Security, User};
use super::operator::Operator;
use super::server::Server;
use super::{bootstrap_at, program};
use crate::error::{Error, Result};
use crate::ports::Reserved;
use crate::process::{Process, run};
use crate::services::certificates::Certificates;
use crate::services::jars::short_lived;
use crate::services::private::{self, Keeper};
use crate::services::proxied::{Proxied, port};
use crate::wait::SILENT;

/// How a private Kafka is set up.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for server.properties; they win over ours.
    pub extra_config: &'a str,
    /// How many listeners there are for tests with a proxy.
    pub proxied: usize,
    /// Listeners with TLS or a login, one of a kind.
    pub secured: &'a [Security],
    /// Who may log in, by PLAIN and by SCRAM.
    pub users: &'a [User<'a>],
}

/// A Kafka node for one test: own ports, own folder, broker and controller in one, no topic created by itself.
/// Dropping it, or the death of the test, removes it.
///
/// A start takes some seconds and a heap of up to 512 MB: use one node for several tests where they do not disturb
/// each other.
#[derive(Debug)]
pub struct Node {
    pub(super) server: Server,
    proxied: Vec<Proxied>,
    // Dropped in this order: the ports stay ours until the node is gone.
    _keeper: Keeper,
    _ports: Vec<Reserved>,
}

impl Node {
    /// Starts one and waits until it serves.
    ///
    /// # Errors
    ///
    /// When Kafka is not installed or does not get ready (with the end of its log).
    pub fn start(options: NodeOptions<'_>) -> Result<Self> {
        Self::start_with(options, None)
    }

    pub(crate) fn start_with(options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        let node = Self::prepare(options, java)?;
        node.server.start(SILENT)?;
        Ok(node)
    }

    /// Reserves the ports and the folder without starting it.
    pub(super) fn prepare(options: NodeOptions<'_>, java: Option<String>) -> Result<Self> {
        let mut ports = Vec::new();
        let (own, controller) = (port(&mut ports)?, port(&mut ports)?);
        let mut listeners = vec![Listener::plain("OPERATOR", own)];
        let proxied = Proxied::reserve(options.proxied, &mut ports)?;
        listeners.extend(proxied.iter().enumerate().map(|(number, pair)| Listener::proxied(number, *pair)));
        for &security in options.secured {
            listeners.push(Listener::secured(security, port(&mut ports)?));
        }
        let folder = private::folder("kafka")?;
        let keeper = Keeper::over(&folder, "KILL")?;
        let with_tls = options.secured.iter().any(|security| security.is_tls());
        let certificates = if with_tls { Some(Certificates::make(&folder)?) } else { None };
        let settings = Settings {
            listeners,
            controller,
            logins: logins(options.users),
            certificates,
            extra: options.extra_config.to_owned(),
        };
        let java = short_lived("-Xmx512m").into_iter().chain(java).collect();
        let server =
            Server { folder, port: own, settings, format: scram(options.users), java, cluster_id: None };
        Ok(Self { server, proxied, _keeper: keeper, _ports: ports })
    }

    /// `127.0.0.1:PORT` of the listener that is advertised as itself, without TLS and login. It stays the same over
    /// restarts.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        bootstrap_at(self.server.port)
    }

    /// The listeners for tests with a proxy, as many as were asked for.
    #[must_use]
    pub fn proxied(&self) -> &[Proxied] {
        &self.proxied
    }

    /// `localhost:PORT` of the listener with this security, `None` when none was asked for.
    #[must_use]
    pub fn secured(&self, security: Security) -> Option<String> {
        let mut listeners = self.server.settings.listeners.iter();
        listeners.find(|listener| listener.security == Some(security)).map(|found| found.advertised.clone())
    }

    /// The certificates, `None` when no listener has TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.server.settings.certificates.as_ref()
    }

    /// The broker's process, `None` while it does not run.
    #[must_use]
    pub fn pid(&self) -> Option<i32> {
        self.server.process().map(|process| process.pid())
    }

    /// Stops it gracefully and waits for its end.
    ///
    /// # Errors
    ///
    /// When the process cannot be signalled or does not end.
    pub fn stop(&self) -> Result<()> {
        self.server.stop(Signal::TERM)
    }

    /// Kills it hard, also while it is paused.
    ///
    /// # Errors
    ///
    /// When the process cannot be signalled or does not end.
    pub fn kill(&self) -> Result<()> {
        self.server.stop(Signal::KILL)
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
    pub fn pause(&self) -> Result<()> {
        self.process()?.freeze()
    }

    /// Lets a paused process go on.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn go_on(&self) -> Result<()> {
        self.process()?.signal(Signal::CONT)
    }

    fn process(&self) -> Result<Process> {
        self.server.process().ok_or_else(|| Error::new("kafka does not run"))
    }

    /// Replaces the extra lines of server.properties; they count from the next start on.
    pub fn configure(&mut self, extra_config: &str) {
        extra_config.clone_into(&mut self.server.settings.extra);
    }

    /// Runs one of Kafka's command line tools, such as `org.apache.kafka.tools.TopicCommand`, and returns what it printed.
    /// Each run takes a second or two; [`Operator`] is quicker in what it can do.
    ///
    /// # Errors
    ///
    /// What it printed, when it fails.
    pub fn tool(&self, class: &str, args: &[&str]) -> Result<String> {
        let mut java = program::JARS.java(&short_lived("-Xmx128m"), Command::new("java"))?;
        java.arg(class).args(args).current_dir(&self.server.folder);
        run(java)
    }

    /// Somebody who looks and acts from outside, also over restarts of the node. It is a process of its own that takes
    /// two seconds to start: make one for many questions.
    ///
    /// # Errors
    ///
    /// When it cannot be started.
    pub fn operator(&self) -> Result<Operator> {
        Operator::at(&self.bootstrap(), Duration::from_secs(10))
    }
}
