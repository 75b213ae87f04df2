//! Pulsar nodes: one that the tests of a binary share, and one for each test that disrupts its node.
#![allow(dead_code, reason = "shared by binaries that each use only a part")]

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{BoxError, Destination, Message, Outgoing, Subscription};
use aftercommit_pulsar::{Config, connect};
use tokio::task::spawn_blocking;
use xtask::services::pulsar::{Node, NodeOptions, Operator, Proxied};

/// Enough for all concurrent tests with two consumers each. Each test returns its listeners.
const LISTENERS: usize = 24;

/// How long a broker may take to start and warm up.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The default timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The bookie must accept whatever the broker accepts, or the broker retries a message of the maximum size forever. An
/// unresponsive consumer is detected within ten seconds instead of sixty, which would outlast a test.
const SETTINGS: &str = "nettyMaxFrameSizeBytes=5253120\nkeepAliveIntervalSeconds=5";

pub(crate) struct Server {
    node: Node,
    operator: Operator,
    free: Mutex<VecDeque<Proxied>>,
}

impl Server {
    /// The shared node, started on first use. It ends with this process.
    pub(crate) async fn shared() -> Result<Arc<Self>, BoxError> {
        static SHARED: OnceLock<Result<Arc<Server>, String>> = OnceLock::new();
        let start = || Self::start(LISTENERS).map(Arc::new);
        spawn_blocking(move || SHARED.get_or_init(start).clone().map_err(Into::into)).await?
    }

    /// A private node that may be stopped, killed and frozen.
    pub(crate) async fn private() -> Result<Arc<Self>, BoxError> {
        Ok(Arc::new(spawn_blocking(|| Self::start(2)).await??))
    }

    fn start(proxied: usize) -> Result<Self, String> {
        let node = started(NodeOptions { proxied, extra_config: SETTINGS, ..NodeOptions::default() })?;
        let operator = node.operator();
        let free = Mutex::new(node.proxied().iter().copied().collect());
        Ok(Self { node, operator, free })
    }

    pub(crate) fn url(&self) -> String {
        self.node.url()
    }

    /// Runs an administrative operation.
    pub(crate) async fn operate<T: Send + 'static>(
        self: &Arc<Self>,
        operation: impl FnOnce(&Operator) -> xtask::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.operator)).await??)
    }

    /// Runs an operation on the node's process.
    pub(crate) async fn control(
        self: &Arc<Self>,
        operation: impl FnOnce(&Node) -> xtask::Result<()> + Send + 'static,
    ) -> Result<(), BoxError> {
        let server = Arc::clone(self);
        Ok(spawn_blocking(move || operation(&server.node)).await??)
    }

    /// A route to the node through private proxies.
    pub(crate) fn route(self: &Arc<Self>) -> Result<ProxiedRoute, BoxError> {
        let listener = self.free().pop_front().ok_or("more concurrent tests than listeners")?;
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let proxies = [
            Proxy::start_on(listener.advertised, local(listener.port))?,
            Proxy::start(self.node.admin_url().trim_start_matches("http://").parse()?)?,
        ];
        Ok(ProxiedRoute { server: Arc::clone(self), listener, proxies: Some(proxies) })
    }

    fn free(&self) -> MutexGuard<'_, VecDeque<Proxied>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Longer timeouts. With the defaults, a busy machine would cause unknown publishes, reconnects and redeliveries.
pub(crate) fn with_long_timeouts(config: Config) -> Config {
    config
        .with_connect_timeout(REQUEST_TIMEOUT)
        .and_then(|config| config.with_request_timeout(REQUEST_TIMEOUT))
        .and_then(|config| config.with_publish_deadline(REQUEST_TIMEOUT))
        .and_then(|config| config.with_close_within(REQUEST_TIMEOUT))
        .expect("the timeouts should be valid")
}

/// Starts a node and warms it up. Blocks.
pub(crate) fn started(options: NodeOptions<'_>) -> Result<Node, String> {
    let node = Node::start(options)
        .map_err(|error| format!("no private Pulsar node: {error}; `cargo xtask setup` installs it"))?;
    warm_up(&node).map_err(|error| format!("failed to warm up the private Pulsar node: {error}"))?;
    Ok(node)
}

/// A new broker's first topic, producer and consumer are slow, on a busy machine slower than any test's deadline.
fn warm_up(node: &Node) -> Result<(), BoxError> {
    let config = Config::new(&node.url())?.with_connect_timeout(STARTUP_TIMEOUT)?;
    let mut config = config.with_publish_deadline(STARTUP_TIMEOUT)?.with_request_timeout(STARTUP_TIMEOUT)?;
    if let Some(token) = node.token("operator") {
        config = config.with_token(&token);
    }
    let round_trip = async {
        let broker = connect(config).await?;
        let subscription = Subscription::new("warm", "warm")?;
        broker.declare(&subscription).await?;
        let message = Outgoing::new(Destination::new("warm"), Message::new("warm"));
        broker.publisher().await?.publish(message).await?;
        drop(broker.source(&subscription).await?.recv(1).await?);
        Ok::<_, BoxError>(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(STARTUP_TIMEOUT, round_trip).await? })
}

/// A node's listener and its REST API, each behind a proxy.
pub(crate) struct ProxiedRoute {
    server: Arc<Server>,
    listener: Proxied,
    proxies: Option<[Proxy; 2]>,
}

impl ProxiedRoute {
    pub(crate) fn proxies(&self) -> &[Proxy; 2] {
        self.proxies.as_ref().expect("the proxies have been stopped")
    }

    /// Stops the proxies, so that the caller can put its own in front of the listener.
    pub(crate) fn stop_proxies(&mut self) -> Proxied {
        self.proxies = None;
        self.listener
    }

    pub(crate) fn url(&self) -> String {
        let [_, admin] = self.proxies();
        format!("pulsar://127.0.0.1:{}?admin=http://{}", self.listener.advertised, admin.addr())
    }

    pub(crate) fn config(&self) -> Config {
        with_long_timeouts(Config::new(&self.url()).expect("invalid node URL"))
    }
}

impl Drop for ProxiedRoute {
    fn drop(&mut self) {
        // The port must be free before another test takes it.
        self.proxies = None;
        self.server.free().push_back(self.listener);
    }
}
