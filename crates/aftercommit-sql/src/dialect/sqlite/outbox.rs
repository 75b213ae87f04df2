//! The outbox in SQLite.

mod append;
mod claim;
mod claim_sql;
mod row;
mod statements;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_outbox::OutboxStore;
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use async_trait::async_trait;
use serde_json::{Value, json};
use sqlx::query::Query;
use sqlx::sqlite::{Sqlite, SqliteArguments, SqliteConnection, SqlitePool, SqliteRow};
use time::OffsetDateTime;

use super::inbox::SqliteInbox;
use super::migrate::FIND_OUTBOX_INDEX;
use super::options::SqliteOutboxOptions;
use super::standalone;
use super::transaction::SqliteWriteTransaction;
use crate::dialect::forwarding::outbox::{impl_handles, impl_outbox_admin, impl_outbox_store};
use crate::dialect::forwarding::producer::impl_producer;
use crate::executor::{Database, Durability, OutboxExecutor};
use crate::outbox_claim::{self, ClaimState};
use crate::outbox_poll;
use crate::outbox_takeover::RelayTakeover;
use crate::row::UnsentUpdate;
use crate::scheduler::Scheduler;
use statements::Statements;

/// A transactional outbox in an SQLite file. Cheap to clone.
///
/// A producer or relay opens it directly; a consumer gets it from [`SqliteInbox::outbox`].
///
/// ```no_run
/// use aftercommit_core::{BoxError, Destination, Message};
/// use aftercommit_outbox::Event;
/// use aftercommit_sql::{SqliteOutbox, SqliteOutboxOptions};
///
/// # async fn example() -> Result<(), BoxError> {
/// let outbox = SqliteOutbox::open("shop.db", SqliteOutboxOptions::default()).await?;
/// outbox.migrate().await?;
///
/// let message = Message::new(r#"{"order":7}"#).with_id("order-7-created");
/// let event = Event::new(Destination::new("orders"), message)?;
///
/// let mut tx = outbox.begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
/// outbox.append(&mut tx, event).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SqliteOutbox {
    inbox: SqliteInbox,
    sql: Arc<Statements>,
    scheduler: Arc<Scheduler>,
    takeover: Arc<RelayTakeover>,
    claims: Arc<ClaimState<String>>,
}

impl SqliteOutbox {
    /// Opens or creates a database file, in WAL mode and synced at every commit.
    ///
    /// # Errors
    /// As for [`SqliteInbox::open`].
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

    /// Begins a write transaction, which waits in order with this process's other writers.
    ///
    /// # Errors
    /// As for [`SqliteInbox::begin`].
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future holds no lock.
    pub async fn begin(&self) -> Result<SqliteWriteTransaction, StoreError> {
        self.inbox.begin().await
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &SqlitePool {
        self.inbox.pool()
    }

    pub(super) fn from_inbox(inbox: SqliteInbox) -> Self {
        let sql = Arc::new(Statements::new(&inbox.0.options));
        Self { inbox, sql, scheduler: Arc::default(), takeover: Arc::default(), claims: Arc::default() }
    }

    /// Runs one statement in its own transaction.
    async fn run(
        &self,
        call: &'static str,
        query: Query<'_, Sqlite, SqliteArguments>,
    ) -> Result<Vec<SqliteRow>, StoreError> {
        standalone::run(&mut self.inbox.open().await?, call, query).await
    }
}

impl_outbox_store!(
    #[async_trait]
    impl OutboxStore for SqliteOutbox {
        type Connection = SqliteConnection;

        async fn check(&self) -> Result<(), StoreError> {
            self.inbox.check().await?;
            let index = self.inbox.query(FIND_OUTBOX_INDEX);
            if self.inbox.read::<(i64,)>("checking the tables", index).await?.is_empty() {
                let what = "the outbox lacks the index outbox_append_order, which a relay needs to keep an aggregate's order; \
                    run migrate()";
                return Err(StoreError::new(Fault::Schema, what));
            }
            Ok(())
        }

        async fn forward_wake_ups(&self, relay: WakeHandle) {
            self.inbox.0.sharing.forward_wake_ups(&relay).await;
        }

        async fn claim(
            &self,
            token: &Token,
            lease: Duration,
            wanted: &ClaimRequest<'_>,
        ) -> Result<Vec<Claimed>, StoreError> {
            // Every claim polls first, because an idle relay must not take the write lock from producers.
            let mut poll = *wanted;
            poll.is_poll = true;
            // The write lock already keeps moves apart.
            if !outbox_poll::prepare_claim(&self.inbox, &self.scheduler, &self.takeover, "true", &poll)
                .await?
            {
                return self.inbox.expect_same_file("claiming events").await.map(|()| Vec::new());
            }
            outbox_claim::claim(self, &self.claims, token, lease, wanted).await
        }

        async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
            let query = sqlx::query(self.sql.renew.clone())
                .bind(token.as_str())
                .bind(lease.as_secs_f64())
                .bind(Value::from(ids).to_string());
            Ok(self.run("renewing event leases", query).await?.len())
        }

        async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
            let query = sqlx::query(self.sql.complete.clone())
                .bind(token.as_str())
                .bind(Value::from(ids).to_string());
            Ok(self.run("marking events as published", query).await?.len())
        }

        async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
            let mut has_due = false;
            let updates = events.iter().map(|event| {
                let update = UnsentUpdate::new(event);
                has_due |= update.is_due();
                json!([event.id, update.after, update.counts, update.is_final, update.error])
            });
            let updates = Value::from_iter(updates).to_string();
            let query = sqlx::query(self.sql.put_back.clone()).bind(token.as_str()).bind(updates);
            let released = self.run("releasing unpublished events", query).await;
            if has_due {
                self.claims.hint.reset();
            }
            Ok(released?.len())
        }
    }
);

#[async_trait]
impl OutboxExecutor for SqliteOutbox {
    fn database(&self) -> &dyn Database {
        &self.inbox
    }

    async fn write_durably(&self, call: &'static str, sql: &str) -> Result<(), StoreError> {
        self.inbox.change(call, sql, Durability::Full).await.map(drop)
    }

    async fn delete_published(
        &self,
        time: Option<OffsetDateTime>,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let time = time.map(|time| time.unix_timestamp() * 1000 + i64::from(time.millisecond()));
        let query = sqlx::query(self.sql.prune.clone()).bind(age.as_secs_f64()).bind(limit).bind(time);
        Ok(self.run("deleting published events", query).await?.len())
    }
}

impl_producer!(SqliteOutbox, SqliteConnection);
impl_outbox_admin!(SqliteOutbox);
impl_handles!(SqliteInbox, SqliteOutbox);
