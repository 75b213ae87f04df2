//! Pulsar nodes: one that the tests of a binary share, and one for each test that disrupts its node.

use std::time::Duration;

use aftercommit_core::{BoxError, Destination, Message, Outgoing, Subscription};
use aftercommit_pulsar::{Config, connect};
use test_servers::services::pulsar::{Node, NodeOptions, Operator};

use crate::server::{self, Nodes};

/// How long a broker may take to start and warm up.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The default timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The bookie must accept whatever the broker accepts, or the broker retries a message of the maximum size forever. An
/// unresponsive consumer is detected within ten seconds instead of sixty, which would outlast a test.
const SETTINGS: &str = "nettyMaxFrameSizeBytes=5253120\nkeepAliveIntervalSeconds=5";

/// A running node.
pub type Server = server::Server<Node, Operator>;
/// A route to a node that a test can disrupt.
pub type ProxiedRoute = server::ProxiedRoute<Node, Operator>;

/// Starts the nodes.
pub static NODES: Nodes<Node, Operator> = Nodes::new(|proxied| {
    let node = started(NodeOptions { proxied, extra_config: SETTINGS, ..NodeOptions::default() })?;
    let admin = node.admin_url().trim_start_matches("http://").parse()?;
    let (operator, listeners) = (node.operator(), node.proxied().to_vec());
    Ok(Server::new(node, operator, listeners, Some(admin)))
});

/// The broker's URL through the route.
pub fn route_url(route: &ProxiedRoute) -> String {
    format!("pulsar://{}?admin=http://{}", route.bootstrap(), route.proxies()[1].addr())
}

/// A client's configuration for the route, with long timeouts.
pub fn route_config(route: &ProxiedRoute) -> Config {
    with_long_timeouts(Config::new(&route_url(route)).expect("invalid node URL"))
}

/// Longer timeouts. With the defaults, a busy machine would cause unknown publishes, reconnects and redeliveries.
pub fn with_long_timeouts(config: Config) -> Config {
    config
        .with_connect_timeout(REQUEST_TIMEOUT)
        .and_then(|config| config.with_request_timeout(REQUEST_TIMEOUT))
        .and_then(|config| config.with_publish_deadline(REQUEST_TIMEOUT))
        .and_then(|config| config.with_close_within(REQUEST_TIMEOUT))
        .expect("the timeouts should be valid")
}

/// Starts a node and warms it up. Blocks.
pub fn started(options: NodeOptions<'_>) -> Result<Node, String> {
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
        config = config.with_token(&token).with_accept_plaintext_credentials(true);
    }
    let round_trip = async {
        let broker = connect(config).await?;
        let subscription = Subscription::new("warm", "warm")?.failures_at_broker();
        broker.declare(&subscription).await?;
        let message = Outgoing::new(Destination::new("warm"), Message::new("warm"));
        broker.publisher().await?.publish(message).await?;
        drop(broker.source(&subscription).await?.recv(1).await?);
        Ok::<_, BoxError>(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(STARTUP_TIMEOUT, round_trip).await? })
}
