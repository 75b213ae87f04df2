//! The outbox in PostgreSQL.

mod append;
mod claim;
mod claim_sql;
mod heads;
pub(super) mod index;
#[cfg(feature = "pgqueue")]
mod moving;
mod prune_hint;
mod replication;
mod row;
pub(super) mod statements;

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::control::facts::Side;
use aftercommit_outbox::OutboxStore;
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use async_trait::async_trait;
use sqlx::postgres::{PgArguments, PgConnection, PgPool, PgRow, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, SqlStr};
use time::OffsetDateTime;

use super::inbox::PgInbox;
use super::options::PgOutboxOptions;
use super::{fault, standalone};
use crate::dialect::forwarding::outbox::{impl_handles, impl_outbox_admin, impl_outbox_store};
use crate::dialect::forwarding::producer::impl_producer;
use crate::executor::{Database, OutboxExecutor, Row, Value, bind};
use crate::outbox_claim::{self, ClaimState};
use crate::outbox_poll;
use crate::outbox_takeover::RelayTakeover;
use crate::row::UnsentUpdate;
use crate::scheduler::Scheduler;
use heads::Heads;
use prune_hint::PruneHint;
use replication::UnconfirmedCommits;

/// A transactional outbox in PostgreSQL. Cheap to clone.
///
/// A producer or relay opens it directly; a consumer gets it from [`PgInbox::outbox`]. A relay borrows up to
/// one connection per lane plus four, and opens one more to listen for [wake-ups](OutboxStore::wake_relays) and to show that it runs.
///
/// ```no_run
/// use aftercommit_core::{BoxError, Destination, Message};
/// use aftercommit_outbox::Event;
/// use aftercommit_sql::PgOutbox;
///
/// # async fn example() -> Result<(), BoxError> {
/// let outbox = PgOutbox::connect("postgres://app@localhost/shop").await?;
/// outbox.migrate().await?;
///
/// let message = Message::new(r#"{"order":7}"#).with_id("order-7-created");
/// let event = Event::new(Destination::new("orders"), message)?;
///
/// let mut tx = outbox.pool().begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
/// outbox.append(&mut tx, event).await?;
/// tx.commit().await?;
/// outbox.wake_relays();
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct PgOutbox {
    inbox: PgInbox,
    scheduler: Arc<Scheduler>,
    claims: Arc<ClaimState<OffsetDateTime>>,
    heads: Arc<Heads>,
    prune_hint: Arc<PruneHint>,
    unconfirmed: Arc<UnconfirmedCommits>,
    takeover: Arc<RelayTakeover>,
    #[cfg(feature = "pgqueue")]
    moves: Arc<moving::MoveState>,
}

impl PgOutbox {
    /// Creates an outbox on an existing pool, with default options.
    #[must_use]
    pub fn new(pool: PgPool) -> Self {
        PgInbox::new(pool).outbox()
    }

    /// Creates an outbox on an existing pool.
    #[must_use]
    pub fn with_options(pool: PgPool, options: PgOutboxOptions) -> Self {
        PgInbox::with_options(pool, options).outbox()
    }

    /// Connects with a new pool of ten connections and default options.
    ///
    /// # Errors
    /// [`Fault::Refused`] if the URL is invalid (see [`postgres_server`](crate::url::postgres_server)), [`Fault::Unavailable`]
    /// if the server is unreachable. Neither error contains the URL.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Ok(PgInbox::connect(url).await?.outbox())
    }

    /// Connects with a new pool of ten connections.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// As for [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: PgOutboxOptions) -> Result<Self, StoreError> {
        Ok(PgInbox::connect_with(url, options).await?.outbox())
    }

    /// Creates or upgrades the tables. Inbox and outbox share one schema version, so this is [`PgInbox::migrate`].
    ///
    /// # Errors
    /// As for [`PgInbox::migrate`].
    ///
    /// # Cancel safety
    /// A dropped future has applied either all migrations or none.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.inbox.migrate().await
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        self.inbox.pool()
    }

    pub(super) fn from_inbox(inbox: PgInbox) -> Self {
        Self {
            inbox,
            scheduler: Arc::default(),
            claims: Arc::default(),
            heads: Arc::default(),
            prune_hint: Arc::default(),
            unconfirmed: Arc::default(),
            takeover: Arc::default(),
            #[cfg(feature = "pgqueue")]
            moves: Arc::default(),
        }
    }

    /// Returns whether a claim may find anything.
    async fn prepare_claim(&self, wanted: &ClaimRequest<'_>) -> Result<bool, StoreError> {
        let installed = self.inbox.installation().await?;
        let lock = &installed.outbox.scheduler_lock;
        outbox_poll::prepare_claim(&self.inbox, &self.scheduler, &self.takeover, lock, wanted).await
    }

    /// Runs a statement that returns the number of changed rows, and commits it durably.
    async fn count_durably(
        &self,
        call: &'static str,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<usize, StoreError> {
        let query = query.persistent(self.inbox.options().named_statements);
        first(call, &self.run_durably(call, query).await?, row::count)
    }

    /// Runs a statement that returns one row, in its own transaction.
    async fn fetch_one<T>(
        &self,
        call: &'static str,
        begin: SqlStr,
        query: Query<'_, Postgres, PgArguments>,
        read: impl FnOnce(&PgRow) -> Result<T, sqlx::Error> + Send,
    ) -> Result<T, StoreError> {
        let query = query.persistent(self.inbox.options().named_statements);
        let rows = standalone::run(&mut self.inbox.open_in_turn().await?, call, begin, query).await?;
        first(call, &rows, read)
    }
}

fn first<T>(
    call: &'static str,
    rows: &[PgRow],
    read: impl FnOnce(&PgRow) -> Result<T, sqlx::Error>,
) -> Result<T, StoreError> {
    let response = rows.first().ok_or(sqlx::Error::RowNotFound).and_then(read);
    response.map_err(|source| fault::error(Fault::Unavailable, call, source))
}

impl_outbox_store!(
    #[async_trait]
    impl OutboxStore for PgOutbox {
        type Connection = PgConnection;

        async fn check(&self) -> Result<(), StoreError> {
            self.inbox.check_worker(Side::Outbox).await
        }

        async fn forward_wake_ups(&self, relay: WakeHandle) {
            let listen = async {
                // The relay's check has found the tables.
                if let Ok(installed) = self.inbox.installation().await {
                    let listener = self.inbox.sharing().listener.get(self.pool());
                    self.inbox.notifier(&installed).listen(&listener, &|_| relay.wake()).await;
                }
            };
            futures_util::future::join(self.inbox.sharing().forward_wake_ups(&relay), listen).await;
        }

        async fn claim(
            &self,
            token: &Token,
            lease: Duration,
            wanted: &ClaimRequest<'_>,
        ) -> Result<Vec<Claimed>, StoreError> {
            if !self.prepare_claim(wanted).await? {
                return Ok(Vec::new());
            }
            outbox_claim::claim(self, &self.claims, token, lease, wanted).await
        }

        #[cfg(feature = "pgqueue")]
        async fn move_to_queues(
            &self,
            target: &aftercommit_outbox::driver::MoveTarget,
            wanted: &ClaimRequest<'_>,
        ) -> Result<Option<aftercommit_outbox::driver::Moved>, StoreError> {
            self.move_events(target, wanted).await
        }

        async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
            let installed = self.inbox.installation().await?;
            let query = sqlx::query(installed.outbox.renew.clone())
                .bind(token.as_str())
                .bind(lease.as_secs_f64())
                .bind(ids);
            self.count_durably("renewing event leases", query).await
        }

        async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
            let installed = self.inbox.installation().await?;
            let query = sqlx::query(installed.outbox.complete.clone()).bind(token.as_str()).bind(ids);
            self.fetch_one(
                "marking events as published",
                installed.outbox.begin_unsynced.clone(),
                query,
                row::count,
            )
            .await
        }

        async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
            let ids: Vec<_> = events.iter().map(|event| event.id.as_str()).collect();
            let updates: Vec<_> = events.iter().map(UnsentUpdate::new).collect();
            let is_due = updates.iter().any(UnsentUpdate::is_due);
            let installed = self.inbox.installation().await?;
            let query = sqlx::query(installed.outbox.put_back.clone())
                .bind(token.as_str())
                .bind(ids)
                .bind(updates.iter().map(|update| update.after).collect::<Vec<_>>())
                .bind(updates.iter().map(|update| update.counts).collect::<Vec<_>>())
                .bind(updates.iter().map(|update| update.is_final).collect::<Vec<_>>())
                .bind(updates.into_iter().map(|update| update.error).collect::<Vec<_>>());
            let released = self.count_durably("releasing unpublished events", query).await;
            if is_due {
                self.claims.hint.reset();
            }
            released
        }
    }
);

#[async_trait]
impl OutboxExecutor for PgOutbox {
    fn database(&self) -> &dyn Database {
        &self.inbox
    }

    async fn write_durably(&self, call: &'static str, sql: &str) -> Result<(), StoreError> {
        let sql = self.inbox.installation().await?.tables.fill(sql) + " RETURNING 1";
        self.run_durably(call, sqlx::query(AssertSqlSafe(sql)).persistent(false)).await.map(drop)
    }

    async fn wait_for_moves(&self) -> Result<(), StoreError> {
        let key = &self.inbox.installation().await?.outbox.moves_key;
        let sql = format!("SELECT WHERE pg_advisory_xact_lock({key}) IS NULL");
        self.inbox.select("waiting for the moves in flight", &sql).await.map(drop)
    }

    async fn delete_published(
        &self,
        time: Option<OffsetDateTime>,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let from = self.prune_hint.since(Instant::now());
        let installed = self.inbox.installation().await?;
        let query = sqlx::query(installed.outbox.prune.clone())
            .bind(age.as_secs_f64())
            .bind(limit)
            .bind(from)
            .bind(time);
        let begin = installed.outbox.begin_unsynced.clone();
        let (count, last) = self.fetch_one("deleting published events", begin, query, row::pruned).await?;
        self.prune_hint.record(last);
        Ok(count)
    }

    async fn change_events(
        &self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        let sql = AssertSqlSafe(self.inbox.installation().await?.tables.fill(sql));
        let query = bind(sqlx::query(sql), values).persistent(false);
        standalone::decode_rows(call, self.run_for_operator(call, query).await?)
    }
}

impl_producer!(PgOutbox, PgConnection);
impl_outbox_admin!(PgOutbox);
impl_handles!(PgInbox, PgOutbox);
