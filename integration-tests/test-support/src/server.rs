//! Broker nodes: one shared by a binary's tests, and a private one for each test that disrupts its broker.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::BoxError;
use test_servers::services::kafka::Proxied;
use tokio::task::spawn_blocking;

/// Enough for all concurrent tests with two consumers each. A test returns its listeners when it ends.
const LISTENERS: usize = 24;

/// Starts the nodes of one broker.
#[derive(Debug)]
pub struct Nodes<N, O> {
    start: fn(usize) -> Result<Server<N, O>, BoxError>,
    shared: OnceLock<Result<Arc<Server<N, O>>, String>>,
}

impl<N: Send + Sync, O: Send + Sync> Nodes<N, O> {
    /// `start` receives the number of proxied listeners to configure, and may block.
    pub const fn new(start: fn(usize) -> Result<Server<N, O>, BoxError>) -> Self {
        Self { start, shared: OnceLock::new() }
    }

    /// The shared node, started on first use. It stops with this process.
    pub async fn shared(&'static self) -> Result<Arc<Server<N, O>>, BoxError> {
        let start = move || (self.start)(LISTENERS).map(Arc::new).map_err(|error| error.to_string());
        Ok(spawn_blocking(move || self.shared.get_or_init(start).clone()).await??)
    }

    /// A private node that may be stopped, killed or frozen.
    pub async fn private(&'static self) -> Result<Arc<Server<N, O>>, BoxError> {
        spawn_blocking(move || (self.start)(2).map(Arc::new)).await?
    }
}

/// A running node `N`, to which it dereferences, and its administrative client `O`.
#[derive(Debug)]
pub struct Server<N, O> {
    node: N,
    operator: O,
    free: Mutex<VecDeque<Proxied>>,
    admin: Option<SocketAddr>,
}

impl<N: Send + Sync + 'static, O: Send + Sync + 'static> Server<N, O> {
    /// Each [`route`](Self::route) uses one of the `listeners`, and also proxies the `admin` API if there is one.
    pub fn new(node: N, operator: O, listeners: Vec<Proxied>, admin: Option<SocketAddr>) -> Self {
        Self { node, operator, free: Mutex::new(listeners.into()), admin }
    }

    /// Runs a blocking operation with the administrative client.
    pub async fn operate<T: Send + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce(&O) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.operator)).await??)
    }

    /// Runs a blocking operation on the node itself.
    pub async fn control<T: Send + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce(&N) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.node)).await??)
    }

    /// A route to the node through private proxies.
    pub fn route(self: &Arc<Self>) -> Result<ProxiedRoute<N, O>, BoxError> {
        let listener = self.listener()?;
        let mut proxies = vec![Proxy::start_on(listener.ports.advertised, listener.bound_address())?];
        proxies.extend(self.admin.map(Proxy::start).transpose()?);
        Ok(ProxiedRoute { proxies, listener })
    }

    /// A route to the node through a proxy that the caller provides.
    pub fn listener(self: &Arc<Self>) -> Result<Listener<N, O>, BoxError> {
        let ports = self.free.lock().unwrap().pop_front().ok_or("more concurrent tests than listeners")?;
        Ok(Listener { server: Arc::clone(self), ports })
    }
}

impl<N, O> Deref for Server<N, O> {
    type Target = N;

    fn deref(&self) -> &N {
        &self.node
    }
}

/// A listener of the node, behind a proxy.
#[derive(Debug)]
pub struct ProxiedRoute<N, O> {
    // Dropped first, so that the port is free before another test gets the listener.
    proxies: Vec<Proxy>,
    listener: Listener<N, O>,
}

impl<N, O> ProxiedRoute<N, O> {
    /// The listener's proxy.
    #[must_use]
    pub fn proxy(&self) -> &Proxy {
        &self.proxies[0]
    }

    /// The listener's proxy, then the admin API's.
    #[must_use]
    pub fn proxies(&self) -> &[Proxy] {
        &self.proxies
    }

    /// The address that clients connect to.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.listener.advertised_address().to_string()
    }

    /// Cuts every connection and refuses new ones, as if the client had crashed.
    pub fn disconnect(&self) {
        for proxy in &self.proxies {
            proxy.refuse();
            proxy.cut();
        }
    }
}

/// A listener of the node that advertises another port. It returns to the pool when dropped.
#[derive(Debug)]
pub struct Listener<N, O> {
    server: Arc<Server<N, O>>,
    ports: Proxied,
}

impl<N, O> Listener<N, O> {
    /// The address that clients connect to.
    #[must_use]
    pub fn advertised_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports.advertised))
    }

    /// Where the node listens.
    #[must_use]
    pub fn bound_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports.port))
    }
}

impl<N, O> Drop for Listener<N, O> {
    fn drop(&mut self) {
        self.server.free.lock().unwrap().push_back(self.ports);
    }
}
