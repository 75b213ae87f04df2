//! The outbox in SQLite.

mod admin;
mod append;
mod row;
mod statements;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_outbox::{Backlog, Claimed, Event, OutboxStore, Token, Unsent, Wanted};
use async_trait::async_trait;
use serde_json::{Value, json};
use sqlx::query::Query;
use sqlx::sqlite::{Sqlite, SqliteArguments, SqliteConnection, SqlitePool, SqliteRow};

use super::options::SqliteOutboxOptions;
use super::store::SqliteInbox;
use super::{fault, standalone};
use crate::row::UnsentUpdate;
use statements::Statements;

/// A transactional outbox in an SQLite file. Cheap to clone.
///
/// A producer or relay opens it directly; a consumer gets it from [`SqliteInbox::outbox`].
///
/// ```no_run
/// use aftercommit_core::{BoxError, Destination, Message};
/// use aftercommit_outbox::{Event, OutboxStore};
/// use aftercommit_sql::{SqliteOutbox, SqliteOutboxOptions};
///
/// # async fn example() -> Result<(), BoxError> {
/// let outbox = SqliteOutbox::open("shop.db", SqliteOutboxOptions::default()).await?;
/// outbox.migrate().await?;
///
/// let message = Message::new(r#"{"order":7}"#).with_id("order-7-created");
/// let event = Event::new(Destination::new("orders"), message)?;
///
/// let mut tx = outbox.pool().begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
/// outbox.append(&mut tx, &[event]).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SqliteOutbox {
    inbox: SqliteInbox,
    sql: Arc<Statements>,
}

impl SqliteOutbox {
    /// Opens or creates a database file, in WAL mode and synced at every commit.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if the file cannot be opened.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open, but may have created the file.
    pub async fn open(
        path: impl AsRef<Path> + Send,
        options: SqliteOutboxOptions,
    ) -> Result<Self, StoreError> {
        Ok(SqliteInbox::open(path, options).await?.outbox())
    }

    /// Creates an outbox on an existing pool, with default options. The pool needs the settings listed at
    /// [`SqliteInbox::new`].
    #[must_use]
    pub fn new(pool: SqlitePool) -> Self {
        SqliteInbox::new(pool).outbox()
    }

    /// Creates an outbox on an existing pool.
    #[must_use]
    pub fn with_options(pool: SqlitePool, options: SqliteOutboxOptions) -> Self {
        SqliteInbox::with_options(pool, options).outbox()
    }

    /// Creates or upgrades the tables. Inbox and outbox share one schema version, so this is [`SqliteInbox::migrate`].
    ///
    /// # Errors
    /// As for [`SqliteInbox::migrate`].
    ///
    /// # Cancel safety
    /// A dropped future has applied either all migrations or none.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.inbox.migrate().await
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &SqlitePool {
        self.inbox.pool()
    }

    pub(super) fn from_inbox(inbox: SqliteInbox) -> Self {
        let sql = Arc::new(Statements::new(inbox.options()));
        Self { inbox, sql }
    }

    /// Runs one statement in its own transaction.
    async fn run(
        &self,
        call: &'static str,
        query: Query<'_, Sqlite, SqliteArguments>,
    ) -> Result<Vec<SqliteRow>, StoreError> {
        standalone::run(&mut self.inbox.open().await?, call, query).await
    }

    /// Fails events whose keys are not UTF-8, because the relay could not record their results by id. Releases the
    /// other claimed events of their aggregates.
    async fn fail_non_utf8(
        &self,
        token: &Token,
        non_utf8: &[SqliteRow],
        events: &mut Vec<(i64, Claimed)>,
    ) -> Result<(), StoreError> {
        const CALL: &str = "marking non-UTF-8 events as failed";
        const REASON: &str = "its id, aggregate id, destination or routing key is not UTF-8; append a corrected event and discard this one";
        let read: Result<Vec<_>, _> = non_utf8.iter().map(row::read).collect();
        let read = read.map_err(|source| self.decode_error(CALL, source))?;
        let positions = Value::from_iter(read.iter().map(|(position, _)| *position)).to_string();
        let query =
            sqlx::query(self.sql.fail_non_utf8.clone()).bind(token.as_str()).bind(positions).bind(REASON);
        self.run(CALL, query).await?;
        for (_, event) in &read {
            tracing::error!(id = event.id.as_str(), "event failed and remains in the outbox: {REASON}");
        }
        let is_behind = |event: &Claimed| {
            let aggregate = &event.message.aggregate_id;
            event.sequence.is_some()
                && read.iter().any(|(_, failed)| failed.message.aggregate_id == *aggregate)
        };
        let behind: Vec<_> = events.extract_if(.., |(_, event)| is_behind(event)).collect();
        let behind: Vec<_> = behind.into_iter().map(|(_, event)| Unsent::behind(event.id)).collect();
        if !behind.is_empty() {
            self.put_back(token, &behind).await?;
        }
        Ok(())
    }

    fn decode_error(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        let file = self.inbox.pool().connect_options();
        fault::error(file.get_filename(), Fault::Schema, call, source)
    }
}

#[async_trait]
impl OutboxStore for SqliteOutbox {
    type Connection = SqliteConnection;

    fn product(&self) -> &'static str {
        self.inbox.product()
    }

    async fn check(&self) -> Result<(), StoreError> {
        self.inbox.check().await
    }

    async fn append(&self, db: &mut SqliteConnection, events: &[Event]) -> Result<(), StoreError> {
        append::run(db, &self.sql, events).await
    }

    async fn claim(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &Wanted<'_>,
    ) -> Result<Vec<Claimed>, StoreError> {
        const CALL: &str = "claiming events";
        let ones = wanted.destinations.ones().map(|one| json!([one.name, one.routing_key]));
        let query = sqlx::query(self.sql.claim.clone())
            .bind(token.as_str())
            .bind(lease.as_secs_f64())
            .bind(i64::try_from(wanted.most).unwrap_or(i64::MAX))
            .bind(wanted.orders.is_usually_kept())
            .bind(Value::from(wanted.orders.exceptions()).to_string())
            .bind(wanted.newer_than.map(|time| time.as_secs_f64()))
            .bind(wanted.destinations.is_only())
            .bind(Value::from_iter(ones).to_string())
            .bind(Value::from_iter(wanted.destinations.names()).to_string())
            .bind(i64::try_from(wanted.bytes).unwrap_or(i64::MAX))
            .bind(wanted.refused);
        let rows = self.run(CALL, query).await?;
        let (rows, non_utf8): (Vec<_>, Vec<_>) = rows.into_iter().partition(row::has_utf8_keys);
        let events: Result<Vec<_>, _> = rows.iter().map(row::read).collect();
        let mut events = events.map_err(|source| self.decode_error(CALL, source))?;
        if !non_utf8.is_empty() {
            self.fail_non_utf8(token, &non_utf8, &mut events).await?;
        }
        events.sort_unstable_by_key(|(position, _)| *position);
        Ok(events.into_iter().map(|(_, event)| event).collect())
    }

    async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
        let query = sqlx::query(self.sql.renew.clone())
            .bind(token.as_str())
            .bind(lease.as_secs_f64())
            .bind(Value::from(ids).to_string());
        Ok(self.run("renewing event leases", query).await?.len())
    }

    async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
        let query =
            sqlx::query(self.sql.complete.clone()).bind(token.as_str()).bind(Value::from(ids).to_string());
        Ok(self.run("marking events as published", query).await?.len())
    }

    async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
        let updates = events.iter().map(|event| {
            let update = UnsentUpdate::new(event);
            json!([event.id, update.after, update.counts, update.is_final, update.error])
        });
        let updates = Value::from_iter(updates).to_string();
        let query = sqlx::query(self.sql.put_back.clone()).bind(token.as_str()).bind(updates);
        Ok(self.run("releasing unpublished events", query).await?.len())
    }

    async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let query = sqlx::query(self.sql.prune.clone()).bind(age.as_secs_f64()).bind(limit);
        Ok(self.run("deleting published events", query).await?.len())
    }

    async fn backlog(&self) -> Result<Backlog, StoreError> {
        const CALL: &str = "counting events";
        let rows = self.run(CALL, sqlx::query(self.sql.backlog.clone())).await?;
        let backlog = rows.first().ok_or(sqlx::Error::RowNotFound).and_then(row::backlog);
        backlog.map_err(|source| self.decode_error(CALL, source))
    }
}

impl std::fmt::Debug for SqliteOutbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SqliteOutbox").field("options", self.inbox.options()).finish_non_exhaustive()
    }
}
