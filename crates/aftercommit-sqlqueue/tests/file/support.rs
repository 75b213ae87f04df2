use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, Delivery, Destination, Message, Outgoing, PublishError, Publisher, Receipt, Source, Subscription,
};
use aftercommit_sqlqueue::{Config, Depth, SqlQueue};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions as _};
use tempfile::TempDir;
pub(crate) use test_support::broker::{ack, take_one, until_up};
use test_support::until::until;

/// How long anything may take before a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const VISIBILITY: Duration = Duration::from_millis(900);

/// A file of its own with one declared queue.
pub(crate) struct Fixture {
    pub(crate) folder: TempDir,
    pub(crate) queue: SqlQueue,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) subscription: Subscription,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        Self::with(|config| config).await
    }

    pub(crate) async fn with(change: impl FnOnce(Config) -> Config) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = Config::at(folder.path().join("queue.db")).unwrap().with_visibility(VISIBILITY).unwrap();
        let queue = SqlQueue::connect(change(config)).await.unwrap();
        let subscription = Subscription::new("billing", "orders")
            .unwrap()
            .failures_at_broker()
            .with_binding("events", "created");
        queue.declare(&subscription).await.unwrap();
        let publisher = Arc::from(queue.publisher().await.unwrap());
        Self { folder, queue, publisher, subscription }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.folder.path().join("queue.db")
    }

    /// A separate connection, like another process's.
    pub(crate) async fn external_connection(&self) -> SqliteConnection {
        SqliteConnectOptions::new().filename(self.path()).connect().await.unwrap()
    }

    /// Runs a statement as another process does.
    pub(crate) async fn execute(&self, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
            .execute(&mut self.external_connection().await)
            .await
            .unwrap();
    }

    pub(crate) async fn publish(&self, message: Message) -> Result<Receipt, PublishError> {
        let to = Destination::new("events").with_routing_key("created");
        self.publisher.publish(Outgoing::new(to, message)).await
    }

    pub(crate) async fn send(&self, bodies: &[&'static str]) {
        for body in bodies {
            self.publish(Message::new(*body)).await.unwrap();
        }
    }

    pub(crate) async fn source(&self) -> Box<dyn Source> {
        self.queue.source(&self.subscription).await.unwrap()
    }

    /// The lease expiry of the only message, in milliseconds.
    pub(crate) async fn lease(&self) -> i64 {
        let lease = sqlx::query_scalar("SELECT visible_at FROM aftercommit_queue_messages");
        lease.fetch_one(&mut self.external_connection().await).await.unwrap()
    }

    pub(crate) async fn total(&self) -> u64 {
        self.queue.depth("orders").await.unwrap().total()
    }
}

pub(crate) fn body(delivery: &Delivery) -> &[u8] {
    delivery.message.body.as_deref().unwrap_or_default()
}

/// Waits until the queue has this depth.
pub(crate) async fn until_depth(fixture: &Fixture, condition: impl Fn(Depth) -> bool) {
    let poll = async || {
        let depth = fixture.queue.depth("orders").await.unwrap();
        if condition(depth) { Ok(()) } else { Err(format!("{depth:?}")) }
    };
    until("the depth", TIMEOUT, poll).await;
}
