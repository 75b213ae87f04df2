//! The node that all tests of this binary share.

use std::sync::OnceLock;

use aftercommit_core::BoxError;
use tokio::task::spawn_blocking;
use xtask::services::rabbitmq::{Depths, Node, NodeOptions};

pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) depths: Depths,
}

/// Short, so that new policies become visible soon.
const CONFIG: &str = "collect_statistics_interval = 500\n";

impl Server {
    /// The node, started on first use. It ends with this process.
    pub(crate) async fn get() -> Result<&'static Self, BoxError> {
        static SERVER: OnceLock<Result<Server, String>> = OnceLock::new();
        let start = || {
            let node = Node::start(NodeOptions { extra_config: CONFIG }).map_err(|error| {
                format!("no private RabbitMQ node: {error}; `cargo xtask setup` installs RabbitMQ")
            })?;
            let depths = node.depths().map_err(|error| error.to_string())?;
            Ok(Self { node, depths })
        };
        spawn_blocking(move || SERVER.get_or_init(start).as_ref().map_err(|error| error.clone().into()))
            .await?
    }
}
