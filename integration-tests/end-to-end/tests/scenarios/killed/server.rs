//! A private RabbitMQ node, for inspecting what a killed consumer leaves behind.

use aftercommit_end_to_end::node::{self, Private};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_eq};
use test_servers::services::rabbitmq::{Depth, Depths, Node};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

pub(crate) struct Server {
    node: Private<Node>,
    /// AMQP counts only ready messages, and reports a slow queue as empty.
    depths: Depths,
}

impl Server {
    /// Starts the node on first use. It exits with this process.
    pub(crate) async fn get() -> &'static Self {
        static SERVER: OnceCell<Server> = OnceCell::const_new();
        let start = || async {
            let node = node::rabbitmq("").await;
            let depths = node.call(|node| node.depths()).await;
            Self { node, depths }
        };
        SERVER.get_or_init(start).await
    }

    pub(crate) fn amqp_url(&self) -> String {
        self.node.amqp_url()
    }

    async fn depth(&'static self, queue: &str) -> Result<Depth, String> {
        let queue = queue.to_owned();
        let depth = spawn_blocking(move || self.depths.of(&queue)).await.unwrap();
        depth.map_err(|error| error.to_string())
    }

    /// Waits until the broker has requeued the dead consumer's deliveries, and returns the queue depth.
    pub(crate) async fn until_requeued(&'static self, queue: &str) -> i64 {
        until("all deliveries are requeued", TIMEOUT, || async {
            match self.depth(queue).await? {
                Depth { ready, unsettled: 0 } => Ok(i64::try_from(ready).unwrap()),
                found => Err(format!("{found:?}")),
            }
        })
        .await
    }

    /// Waits until the queue has neither ready nor unacknowledged messages.
    pub(crate) async fn until_settled(&'static self, queue: &str) {
        until_eq(
            "all messages are settled",
            TIMEOUT,
            || async { self.depth(queue).await.map(|depth| depth.total()) },
            Ok(0),
        )
        .await;
    }
}
