//! Kafka nodes: one shared by a binary's tests, and a private one for each test that disrupts its broker.
#![allow(dead_code, reason = "shared by binaries that each use only a part")]

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::BoxError;
use aftercommit_kafka::Config;
use tokio::task::spawn_blocking;
use xtask::services::kafka::{Node, NodeOptions, Operator, Proxied};

/// Enough for all concurrent tests with two members each. A test returns its listeners when it ends.
const LISTENERS: usize = 24;

/// The default timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Server {
    node: Node,
    operator: Operator,
    free: Mutex<VecDeque<Proxied>>,
}

impl Server {
    /// The shared node, started on first use. It stops with this process.
    pub(crate) async fn shared() -> Result<Arc<Self>, BoxError> {
        static SHARED: OnceLock<Result<Arc<Server>, String>> = OnceLock::new();
        let start = || Self::start(LISTENERS).map(Arc::new);
        spawn_blocking(move || SHARED.get_or_init(start).clone().map_err(Into::into)).await?
    }

    /// A private node that may be stopped, killed or frozen.
    pub(crate) async fn private() -> Result<Arc<Self>, BoxError> {
        Ok(Arc::new(spawn_blocking(|| Self::start(2)).await??))
    }

    fn start(proxied: usize) -> Result<Self, String> {
        let options = NodeOptions { proxied, ..NodeOptions::default() };
        let node = Node::start(options)
            .map_err(|error| format!("no private Kafka node: {error}; `cargo xtask setup` installs it"))?;
        let operator = Operator::at(&node.bootstrap(), REQUEST_TIMEOUT).map_err(|error| error.to_string())?;
        let free = Mutex::new(node.proxied().iter().copied().collect());
        Ok(Self { node, operator, free })
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.node.bootstrap()
    }

    /// Runs an operation with the operator.
    pub(crate) async fn operate<T: Send + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce(&Operator) -> xtask::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.operator)).await??)
    }

    /// Runs an operation on the node itself.
    pub(crate) async fn control(
        self: &Arc<Self>,
        operation: impl FnOnce(&Node) -> xtask::Result<()> + Send + 'static,
    ) -> Result<(), BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.node)).await??)
    }

    /// A route to the node through a private proxy.
    pub(crate) fn route(self: &Arc<Self>) -> Result<ProxiedRoute, BoxError> {
        let listener = self.listener()?;
        Ok(ProxiedRoute {
            proxy: Proxy::start_on(listener.ports.advertised, listener.bound_address())?,
            listener,
        })
    }

    /// A route to the node through a proxy that the caller provides.
    pub(crate) fn listener(self: &Arc<Self>) -> Result<Listener, BoxError> {
        let ports = self.free().pop_front().ok_or("more concurrent tests than listeners")?;
        Ok(Listener { server: Arc::clone(self), ports })
    }

    fn free(&self) -> MutexGuard<'_, VecDeque<Proxied>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Raises the timeouts for a busy machine. Not for clients whose broker is stopped, which would wait as long.
pub(crate) fn with_long_timeouts(config: Config) -> Config {
    config
        .with_request_timeout(REQUEST_TIMEOUT)
        .and_then(|config| config.with_publish_deadline(REQUEST_TIMEOUT))
        .expect("the timeouts should be valid")
}

/// A listener of the node, behind a proxy.
pub(crate) struct ProxiedRoute {
    // Its port is released before another test gets the listener.
    proxy: Proxy,
    listener: Listener,
}

impl ProxiedRoute {
    pub(crate) const fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.listener.bootstrap()
    }
}

/// A listener of the node that advertises another port.
pub(crate) struct Listener {
    server: Arc<Server>,
    ports: Proxied,
}

impl Listener {
    /// The address that clients connect to.
    pub(crate) fn advertised_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports.advertised))
    }

    /// Where the node listens.
    pub(crate) fn bound_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports.port))
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.advertised_address().to_string()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.server.free().push_back(self.ports);
    }
}
