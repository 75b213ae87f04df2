//! The conformance sandbox: a separate queue file for each test.
//!
//! Connection faults map to their equivalents for a file:
//! - **cut**: all leases are ended externally, as for a frozen process. Holders are not notified.
//! - **take down**: the file's directory is renamed, like an unmounted disk.
//! - **stall**: another process holds the write lock.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part};
use aftercommit_core::{BoxError, Broker, Destination, HeaderValue, Headers, Subscription};
use aftercommit_sqlqueue::Config;
use async_trait::async_trait;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions as _, Connection as _};
use tempfile::TempDir;
use tokio::sync::Mutex;

const KEY: &str = "key";
const MAX_MESSAGE_SIZE: usize = 4 << 20;
/// Longer than a busy machine takes for an ordinary publish.
const DEADLINE: Duration = Duration::from_secs(60);
/// The deadline for publishes that get no response.
const SHORT_DEADLINE: Duration = Duration::from_secs(10);

/// Creates a queue file for each test.
#[derive(Debug)]
pub struct Fixture;

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "sqlqueue"
    }

    async fn sandbox(&self, _trial: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        let deadline = if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE };
        let sandbox = QueueSandbox { folder: tempfile::tempdir()?, deadline, stalled: Mutex::new(None) };
        std::fs::create_dir(sandbox.disk())?;
        Ok(Arc::new(sandbox))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::Restart, "there is no server; process crashes are tested separately"),
            (Ability::Full, "a queue has no limit; a full disk is tested separately"),
            (Ability::OtherSettings, "a queue has no settings"),
            (Ability::DroppingLimit, "a queue has no limit"),
        ]
    }
}

struct QueueSandbox {
    folder: TempDir,
    deadline: Duration,
    /// Holds the write lock while publishers are stalled.
    stalled: Mutex<Option<SqliteConnection>>,
}

const END_LEASES: &str =
    "UPDATE aftercommit_queue_messages SET visible_at = 0, token = NULL WHERE token IS NOT NULL";

impl QueueSandbox {
    fn disk(&self) -> PathBuf {
        self.folder.path().join("disk")
    }

    fn unmounted(&self) -> PathBuf {
        self.folder.path().join("unmounted")
    }

    /// An operator's connection, which also finds the file during an outage.
    async fn operator(&self) -> Result<SqliteConnection, BoxError> {
        let folder = if self.unmounted().exists() { self.unmounted() } else { self.disk() };
        let file = SqliteConnectOptions::new().filename(folder.join("queue.db"));
        Ok(file.busy_timeout(Duration::from_secs(10)).connect().await?)
    }

    fn exchange(topic: &str) -> String {
        format!("events.{topic}")
    }

    fn dead_letters(subscription: &Subscription) -> String {
        format!("{}.{}.dead", subscription.source, subscription.consumer)
    }
}

#[async_trait]
impl BrokerSandbox for QueueSandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        let config = Config::at(self.disk().join("queue.db"))?
            .with_visibility(Duration::from_secs(10))?
            .with_publish_deadline(self.deadline)?
            .with_max_message_size(MAX_MESSAGE_SIZE)?;
        Ok(aftercommit_sqlqueue::connect(config).await?)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let source = format!("{topic}.{consumer}");
        Ok(Subscription::new(consumer, source)?.with_binding(Self::exchange(topic), KEY))
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(Self::exchange(topic)).with_routing_key(KEY)
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        const DEPTH: &str = "SELECT count(position), count(token) FROM aftercommit_queue_queues AS q \
            LEFT JOIN aftercommit_queue_messages AS m ON m.queue = q.id WHERE name = ?1 GROUP BY q.id";
        let mut operator = self.operator().await?;
        let found: Option<(i64, i64)> =
            sqlx::query_as(DEPTH).bind(&subscription.source).fetch_optional(&mut operator).await?;
        let (all, unsettled) = found.ok_or("there is no such queue")?;
        Ok(Depth { ready: u64::try_from(all - unsettled)?, unsettled: u64::try_from(unsettled)? })
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    fn native(&self) -> Headers {
        [("content_type".to_owned(), HeaderValue::ShortText("application/json".into()))].into_iter().collect()
    }

    fn too_large(&self) -> usize {
        MAX_MESSAGE_SIZE + 1
    }

    async fn unroutable(&self) -> Result<Destination, BoxError> {
        let sql = "INSERT INTO aftercommit_queue_exchanges (name) VALUES ('unroutable')";
        sqlx::raw_sql(sql).execute(&mut self.operator().await?).await?;
        Ok(Destination::new("unroutable").with_routing_key(KEY))
    }

    async fn cut(&self) -> Result<(), BoxError> {
        // Nothing else can write while the lock is held.
        if let Some(holder) = self.stalled.lock().await.as_mut() {
            sqlx::raw_sql(END_LEASES).execute(holder).await?;
            return Ok(());
        }
        sqlx::raw_sql(END_LEASES).execute(&mut self.operator().await?).await?;
        Ok(())
    }

    async fn expire_leases(&self) -> Result<(), BoxError> {
        self.cut().await
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        Ok(std::fs::rename(self.disk(), self.unmounted())?)
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        Ok(std::fs::rename(self.unmounted(), self.disk())?)
    }

    async fn stall(&self) -> Result<(), BoxError> {
        let mut holder = self.operator().await?;
        sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut holder).await?;
        *self.stalled.lock().await = Some(holder);
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        let mut holder = self.stalled.lock().await.take().ok_or("the queue is not stalled")?;
        sqlx::raw_sql("COMMIT").execute(&mut holder).await?;
        Ok(holder.close().await?)
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        const QUEUE: &str = "DELETE FROM aftercommit_queue_queues WHERE name = ?1";
        const ROUTES: &str = "DELETE FROM aftercommit_queue_routes \
            WHERE queue = (SELECT id FROM aftercommit_queue_queues WHERE name = ?1)";
        let (sql, queue) = match part {
            Part::Source => (QUEUE, subscription.source.clone()),
            Part::DeadLetter => (QUEUE, Self::dead_letters(subscription)),
            Part::Route => (ROUTES, subscription.source.clone()),
        };
        sqlx::query(sql).bind(queue).execute(&mut self.operator().await?).await?;
        Ok(())
    }
}
