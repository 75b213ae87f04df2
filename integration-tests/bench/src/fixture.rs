//! The queue and schema of one run. Separate clients fill them beforehand and verify them afterwards.
//!
//! Each run has a new quorum queue (RabbitMQ; see `--queue-type`), single-partition topic (Kafka), non-partitioned topic with a shared
//! subscription (Pulsar), or NORMAL topic with four queues and asynchronous flush (RocketMQ). Messages are persistent and
//! confirmed.
//!
//! A run that drains its queue must leave one effect per message and no lag or backlog. RabbitMQ can lose the
//! acknowledgements in flight when the connection closes; losing more than one prefetch, or never delivering a message,
//! fails the run.

mod schema;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use futures_util::future::try_join_all;
use sqlx::postgres::PgConnectOptions;

use crate::error::{Error, Result};
use crate::queue::{self, AckStats, Queue};
use crate::target::Target;
use schema::Schema;

/// The number of publishes in flight while filling.
const WINDOW: u32 = 1_000;

/// A new queue and a new schema with the same name.
pub(crate) struct Fixture {
    pub(crate) target: Target,
    pub(crate) name: String,
    /// Added to the number of each message, for runs that share an inbox.
    pub(crate) first_number: u32,
    /// The table in which each message must leave exactly one row.
    pub(crate) verified_table: &'static str,
    /// The name of the dead-letter queue, once aftercommit has declared one.
    pub(crate) dead_letters: OnceLock<String>,
    queue: Box<dyn Queue>,
    schema: Schema,
    wal: i64,
}

/// What the database and the broker report after a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counted {
    /// Transactions that wrote the verified rows.
    pub(crate) commits: i64,
    pub(crate) wal_bytes: i64,
    pub(crate) acks: AckStats,
}

impl Fixture {
    pub(crate) async fn open(target: &Target) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("bench_{}_{}_{number}", since.as_secs(), std::process::id());
        let schema = Schema::create(target, &name).await?;
        let queue = queue::open(target, &name).await?;
        Ok(Self {
            target: target.clone(),
            name,
            first_number: 0,
            verified_table: "effects",
            dead_letters: OnceLock::new(),
            queue,
            schema,
            wal: 0,
        })
    }

    /// Connection options with this run's schema as the search path.
    pub(crate) fn postgres(&self) -> PgConnectOptions {
        self.target.within(&self.name)
    }

    pub(crate) async fn declare(&self) -> Result<()> {
        self.queue.declare().await
    }

    /// Publishes messages `0..messages` and waits for their confirms. The same number always gives the same message id.
    pub(crate) async fn fill(&self, messages: u32) -> Result<()> {
        for first in (0..messages).step_by(WINDOW as usize) {
            let numbers = first..messages.min(first + WINDOW);
            try_join_all(numbers.map(|number| self.publish(number))).await?;
        }
        Ok(())
    }

    pub(crate) async fn publish(&self, number: u32) -> Result<()> {
        self.queue.publish(self.first_number + number).await
    }

    /// Call this just before a run, so that work left over from filling is not measured.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        self.settle_database().await?;
        self.queue.mark().await
    }

    /// Like [`Self::settle`], for runs without a consumer.
    pub(crate) async fn settle_database(&mut self) -> Result<()> {
        self.schema.checkpoint().await;
        self.mark_wal().await
    }

    /// Starts counting WAL bytes.
    pub(crate) async fn mark_wal(&mut self) -> Result<()> {
        self.wal = self.schema.mark().await?;
        Ok(())
    }

    /// The WAL bytes since [`Self::mark_wal`].
    pub(crate) async fn wal_bytes(&mut self) -> Result<i64> {
        Ok(self.schema.wal_position().await? - self.wal)
    }

    /// Checks the meter against the broker, before the consumer is closed.
    pub(crate) async fn check_acknowledged(&self) -> Result<()> {
        self.queue.check_acknowledged().await
    }

    /// Checks that every message wrote exactly one row and was acknowledged.
    pub(crate) async fn verify(&mut self, messages: u32, prefetch: u16) -> Result<Counted> {
        let wal_bytes = self.wal_bytes().await?;
        let commits = self.verify_effects(messages).await?;
        Ok(Counted { commits, wal_bytes, acks: self.queue.check_closed(prefetch).await? })
    }

    /// Checks that this many messages wrote exactly one row each, and returns the number of their transactions.
    pub(crate) async fn verify_effects(&mut self, messages: u32) -> Result<i64> {
        let (rows, ids, commits) = self.schema.count_effects(&self.name, self.verified_table).await?;
        if rows != i64::from(messages) || ids != rows {
            return Err(Error::new(format!(
                "expected one row for each of {messages} messages, found {rows} rows with {ids} distinct ids"
            )));
        }
        Ok(commits)
    }

    /// Consumes the queue and returns its first distinct ids, in order. Fails if it holds fewer than `messages`.
    pub(crate) async fn published_ids(&self, messages: u32) -> Result<Vec<String>> {
        queue::distinct_ids(&*self.queue, messages).await
    }

    /// Removes the schema, the queue, and the dead-letter queue if aftercommit created one.
    pub(crate) async fn close(self) -> Result<()> {
        self.schema.remove(&self.name).await?;
        self.queue.remove(self.dead_letters.into_inner()).await
    }
}
