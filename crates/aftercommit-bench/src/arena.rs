//! A fresh queue and a fresh schema for one run, filled before and counted after it, from outside.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use futures_util::future::try_join_all;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, Connection as _};

use crate::error::{Error, Result};
use crate::place::Place;
use crate::queue::{self, Kept, Queue};

/// How many publishes wait for their confirms at once.
const WINDOW: u32 = 1_000;

/// One run's own queue and schema, of the same name.
pub(crate) struct Arena {
    pub(crate) place: Place,
    pub(crate) name: String,
    /// Added to the number of each message, for runs that share an inbox.
    pub(crate) first_number: u32,
    queue: Box<dyn Queue>,
    database: PgConnection,
    wal: i64,
}

/// What database and broker hold after a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counted {
    /// Transactions that wrote business rows.
    pub(crate) commits: i64,
    pub(crate) wal_bytes: i64,
    pub(crate) kept: Kept,
}

impl Arena {
    pub(crate) async fn open(place: &Place) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("bench_{}_{}_{number}", since.as_secs(), std::process::id());
        let mut database = place.connect().await?;
        sqlx::raw_sql(AssertSqlSafe(format!(
            "CREATE SCHEMA {name}; CREATE TABLE {name}.effects (message_id text NOT NULL, body bytea NOT NULL)"
        )))
        .execute(&mut database)
        .await?;
        let queue = queue::open(place, &name).await?;
        Ok(Self { place: place.clone(), name, first_number: 0, queue, database, wal: 0 })
    }

    /// The database with this run's schema first.
    pub(crate) fn postgres(&self) -> PgConnectOptions {
        self.place.within(&self.name)
    }

    pub(crate) async fn declare(&self) -> Result<()> {
        self.queue.declare().await
    }

    /// Publishes the messages of these numbers, and waits until all are kept. The same number is the
    /// same message id.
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

    /// The last thing before a run: what the filling left to do must not fall into it.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        self.settle_database().await?;
        self.queue.mark().await
    }

    /// The same where nobody consumes.
    pub(crate) async fn settle_database(&mut self) -> Result<()> {
        // Not every role may; then a checkpoint may come at any time, for both sides alike.
        let _ = sqlx::raw_sql("CHECKPOINT").execute(&mut self.database).await;
        self.mark_wal().await
    }

    /// What is written from here on counts.
    pub(crate) async fn mark_wal(&mut self) -> Result<()> {
        self.wal = self.wal_position().await?;
        Ok(())
    }

    /// Bytes of WAL since then.
    pub(crate) async fn wal_bytes(&mut self) -> Result<i64> {
        Ok(self.wal_position().await? - self.wal)
    }

    async fn wal_position(&mut self) -> Result<i64> {
        let sql = "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint";
        Ok(sqlx::query_scalar(sql).fetch_one(&mut self.database).await?)
    }

    /// Holds the meter to what it says, before anybody closes anything.
    pub(crate) async fn holds(&self) -> Result<()> {
        self.queue.holds().await
    }

    /// Holds the run to its promise: every message one row, every message confirmed.
    pub(crate) async fn verify(&mut self, messages: u32, prefetch: u16) -> Result<Counted> {
        let wal_bytes = self.wal_bytes().await?;
        let sql = "SELECT count(*), count(DISTINCT message_id), count(DISTINCT xmin::text) FROM";
        let sql = AssertSqlSafe(format!("{sql} {}.effects", self.name));
        let (rows, ids, commits): (i64, i64, i64) = sqlx::query_as(sql).fetch_one(&mut self.database).await?;
        if rows != i64::from(messages) || ids != rows {
            return Err(Error::new(format!("{messages} messages, but {rows} rows of {ids} ids")));
        }
        Ok(Counted { commits, wal_bytes, kept: self.queue.look(prefetch).await? })
    }

    /// Holds those who publish to their promise: as many different ids in the queue as were sent. Takes them out.
    pub(crate) async fn has_all(&self, messages: u32) -> Result<()> {
        queue::has_all(&*self.queue, messages).await
    }

    /// Removes schema and queues; `more` are those that the product made beside the queue.
    pub(crate) async fn close(mut self, more: Option<String>) -> Result<()> {
        sqlx::raw_sql(AssertSqlSafe(format!("DROP SCHEMA {} CASCADE", self.name)))
            .execute(&mut self.database)
            .await?;
        self.queue.remove(more).await?;
        self.database.close().await?;
        Ok(())
    }
}
