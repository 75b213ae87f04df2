//! The nodes that the tests of a binary share.

use aftercommit_core::BoxError;
use serde_json::json;
use test_servers::services::rocketmq::{Node, NodeOptions};

use crate::server::{self, Nodes};

/// Settings that the startup check has no warning for, and quicker redelivery.
const BROKER: &str = "flushDiskType=SYNC_FLUSH\nfileReservedTime=720\nreviveInterval=200\n\
    brokerFastFailureEnable=false\nosPageCacheBusyTimeOutMills=60000\nsyncFlushTimeout=60000";

pub(super) type Server = server::Server<Node, ()>;

pub(super) static LOCAL_MODE: Nodes<Node, ()> = Nodes::new(|_| start("local"));
pub(super) static CLUSTER_MODE: Nodes<Node, ()> = Nodes::new(|_| start("cluster"));

fn start(proxy_mode: &str) -> Result<Server, BoxError> {
    // By default, closing a source takes 5 s, and a change to a topic or group is seen after 20 s.
    let proxy_config = json!({
        "proxyMode": proxy_mode,
        "grpcClientConsumerMinLongPollingTimeoutMillis": 1000,
        "topicRouteServiceCacheRefreshSeconds": 1,
        "topicRouteServiceCacheExpiredSeconds": 0,
        "topicConfigCacheExpiredSeconds": 0,
        "subscriptionGroupConfigCacheExpiredSeconds": 0,
    });
    let node = Node::start(NodeOptions { broker_config: BROKER, proxy_config, ..NodeOptions::default() })
        .map_err(|error| format!("no private RocketMQ node: {error}; `cargo xtask setup` installs it"))?;
    Ok(Server::new(node, (), Vec::new(), None))
}
