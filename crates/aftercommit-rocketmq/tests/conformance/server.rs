//! The nodes that the tests of a binary share.

use std::sync::OnceLock;

use aftercommit_core::BoxError;
use serde_json::json;
use tokio::task::spawn_blocking;
use xtask::services::rocketmq::{Node, NodeOptions};

/// Settings that the startup check has no warning for, and quicker redelivery.
const BROKER: &str = "flushDiskType=SYNC_FLUSH\nfileReservedTime=720\nreviveInterval=200\n\
    brokerFastFailureEnable=false\nosPageCacheBusyTimeOutMills=60000\nsyncFlushTimeout=60000";

/// The node with this proxy mode, started on first use. It ends with this process.
pub(crate) async fn shared(is_cluster_mode: bool) -> Result<&'static Node, BoxError> {
    static NODES: [OnceLock<Result<Node, String>>; 2] = [OnceLock::new(), OnceLock::new()];
    let start = move || {
        // By default, closing a source takes 5 s, and a change to a topic or group is seen after 20 s.
        let proxy_config = json!({
            "proxyMode": if is_cluster_mode { "cluster" } else { "local" },
            "grpcClientConsumerMinLongPollingTimeoutMillis": 1000,
            "topicRouteServiceCacheRefreshSeconds": 1,
            "topicRouteServiceCacheExpiredSeconds": 0,
            "topicConfigCacheExpiredSeconds": 0,
            "subscriptionGroupConfigCacheExpiredSeconds": 0,
        });
        Node::start(NodeOptions { broker_config: BROKER, proxy_config, ..NodeOptions::default() })
            .map_err(|error| format!("no private RocketMQ node: {error}; `cargo xtask setup` installs it"))
    };
    let node = spawn_blocking(move || NODES[usize::from(is_cluster_mode)].get_or_init(start)).await?;
    node.as_ref().map_err(|error| error.clone().into())
}

/// Runs a blocking operation on a node.
pub(crate) async fn call<T: Send + 'static>(
    node: &'static Node,
    operation: impl FnOnce(&Node) -> xtask::Result<T> + Send + 'static,
) -> Result<T, BoxError> {
    Ok(spawn_blocking(move || operation(node)).await??)
}
