//! The outbox in MySQL.
//!
//! A relay's transactions lock no gaps, and wait for no row that a producer has locked. So it cannot deadlock with a producer.

mod append;
mod claim;
mod replication;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_outbox::OutboxStore;
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use async_trait::async_trait;
use sqlx::Row as _;
use sqlx::mysql::{MySqlConnection, MySqlPool, MySqlRow};
use time::OffsetDateTime;

use super::check;
use super::executor::WRITER_LOCK;
use super::inbox::MySqlInbox;
use super::options::MySqlOutboxOptions;
use super::syntax::{DIALECT, NO_OP, NOW, text};
use crate::dialect::forwarding::outbox::{impl_handles, impl_outbox_admin, impl_outbox_store};
use crate::dialect::forwarding::producer::impl_producer;
use crate::executor::{Database, Durability, Executor as _, OutboxExecutor, list, or_null};
use crate::outbox_claim::{self, ClaimState};
use crate::outbox_poll;
use crate::outbox_row::EventRow;
use crate::outbox_sql::{Backend, OutboxSql};
use crate::outbox_takeover::RelayTakeover;
use crate::row::UnsentUpdate;
use crate::scheduler::Scheduler;
use crate::syntax::row_limit;
use replication::WaitingCommits;

/// Unpublished and due, with no lease or an expired one.
const DUE: &str = "outcome IS NULL AND next_attempt_at <= utc_timestamp(6) AND (locked_until IS NULL OR locked_until <= utc_timestamp(6))";

/// A transactional outbox in MySQL or MariaDB. Cheap to clone.
///
/// A producer or relay opens it directly; a consumer gets it from [`MySqlInbox::outbox`]. A relay borrows up to
/// one connection per lane plus four, and opens one more to show that it runs.
///
/// ```no_run
/// use aftercommit_core::{BoxError, Destination, Message};
/// use aftercommit_outbox::Event;
/// use aftercommit_sql::MySqlOutbox;
///
/// # async fn example() -> Result<(), BoxError> {
/// let outbox = MySqlOutbox::connect("mysql://app@localhost/shop").await?;
/// outbox.migrate().await?;
///
/// let message = Message::new(r#"{"order":7}"#).with_id("order-7-created");
/// let event = Event::new(Destination::new("orders"), message)?;
///
/// let mut tx = outbox.pool().begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
/// outbox.append(&mut tx, event).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct MySqlOutbox {
    inbox: MySqlInbox,
    statements: Arc<OutboxSql>,
    scheduler: Arc<Scheduler>,
    takeover: Arc<RelayTakeover>,
    claims: Arc<ClaimState<OffsetDateTime>>,
    waiting: Arc<WaitingCommits>,
}

impl MySqlOutbox {
    /// Creates an outbox on an existing pool, with default options.
    #[must_use]
    pub fn new(pool: MySqlPool) -> Self {
        MySqlInbox::new(pool).outbox()
    }

    /// Creates an outbox on an existing pool.
    #[must_use]
    pub fn with_options(pool: MySqlPool, options: MySqlOutboxOptions) -> Self {
        MySqlInbox::with_options(pool, options).outbox()
    }

    /// Connects with a new pool of ten connections and default options.
    ///
    /// # Errors
    /// As for [`MySqlInbox::connect`].
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Ok(MySqlInbox::connect(url).await?.outbox())
    }

    /// Like [`connect`](Self::connect), with options.
    ///
    /// # Errors
    /// As for [`MySqlInbox::connect`].
    ///
    /// # Cancel safety
    /// As for [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: MySqlOutboxOptions) -> Result<Self, StoreError> {
        Ok(MySqlInbox::connect_with(url, options).await?.outbox())
    }

    /// Creates or upgrades the tables. Inbox and outbox share one schema version, so this is [`MySqlInbox::migrate`].
    ///
    /// # Errors
    /// As for [`MySqlInbox::migrate`].
    ///
    /// # Cancel safety
    /// As for [`MySqlInbox::migrate`].
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.inbox.migrate().await
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &MySqlPool {
        self.inbox.pool()
    }

    pub(super) fn from_inbox(inbox: MySqlInbox) -> Self {
        let statements = Arc::new(OutboxSql::for_tables(Backend::MySql, &inbox.0.tables));
        Self {
            inbox,
            statements,
            scheduler: Arc::default(),
            takeover: Arc::default(),
            claims: Arc::default(),
            waiting: Arc::default(),
        }
    }

    /// Applies each SET list to those of its events that the token still holds, and returns their number.
    async fn update_held(
        &self,
        call: &'static str,
        token: &Token,
        changes: &[(String, &[&str])],
    ) -> Result<usize, StoreError> {
        let updates = changes.iter().map(|(set, ids)| {
            format!(
                "UPDATE {{events}} FORCE INDEX (by_id) SET {set} WHERE event_id IN ({}) AND status = 'processing' AND claim_token = {}; \
                 SELECT row_count(); ",
                list(ids.iter().map(|id| text(id))),
                text(token.as_str())
            )
        });
        let counts =
            self.inbox.change(call, &(String::from_iter(updates) + NO_OP), Durability::Unsynced).await?;
        Ok(counts.iter().map(|row| row.count(0)).sum::<u64>().try_into().unwrap_or(usize::MAX))
    }
}

impl_outbox_store!(
    #[async_trait]
    impl OutboxStore for MySqlOutbox {
        type Connection = MySqlConnection;

        async fn check(&self) -> Result<(), StoreError> {
            check::run(&self.inbox).await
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
            let lock = format!("get_lock({}, 0)", self.inbox.0.lock_name(WRITER_LOCK));
            if !outbox_poll::prepare_claim(&self.inbox, &self.scheduler, &self.takeover, &lock, wanted)
                .await?
            {
                return Ok(Vec::new());
            }
            outbox_claim::claim(self, &self.claims, token, lease, wanted).await
        }

        async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
            let set = format!("locked_until = {}", DIALECT.clock.after(lease));
            self.update_held("renewing event leases", token, &[(set, ids)]).await
        }

        async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
            let set = format!(
                "status = 'published', published_at = {NOW}, claim_token = NULL, locked_until = NULL, last_error = NULL"
            );
            self.update_held("marking events as published", token, &[(set, ids)]).await
        }

        async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
            let mut groups = BTreeMap::<_, Vec<_>>::new();
            let mut is_due = false;
            for event in events {
                let update = UnsentUpdate::new(event);
                is_due |= update.is_due();
                let delay = Duration::try_from_secs_f64(update.after).unwrap_or(Duration::MAX);
                let set = format!(
                    "status = '{}', attempts = least(attempts, 2147483646) + {}, last_error = coalesce({}, last_error), \
                     next_attempt_at = {}, claim_token = NULL, locked_until = NULL",
                    if update.is_final { "failed" } else { "pending" },
                    u8::from(update.counts),
                    or_null(update.error.as_deref().map(text)),
                    if delay.is_zero() { "next_attempt_at".to_owned() } else { DIALECT.clock.after(delay) },
                );
                groups.entry(set).or_default().push(event.id.as_str());
            }
            let changes = Vec::from_iter(groups.iter().map(|(set, ids)| (set.clone(), ids.as_slice())));
            let released = self.update_held("releasing unpublished events", token, &changes).await;
            if is_due {
                self.claims.hint.reset();
            }
            released
        }
    }
);

#[async_trait]
impl OutboxExecutor for MySqlOutbox {
    fn database(&self) -> &dyn Database {
        &self.inbox
    }

    async fn write_durably(&self, call: &'static str, sql: &str) -> Result<(), StoreError> {
        self.commit_durably(&mut self.open_to_write().await?, call, sql).await.map(drop)
    }

    async fn delete_published(
        &self,
        time: Option<OffsetDateTime>,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        const CALL: &str = "deleting published events";
        let before =
            time.map(|time| format!("AND published_at < {}", DIALECT.clock.at(time))).unwrap_or_default();
        let old = format!(
            "SELECT position FROM {{events}} FORCE INDEX (by_publication) WHERE published_at < {} {before} \
             ORDER BY published_at LIMIT {} FOR UPDATE SKIP LOCKED",
            DIALECT.clock.ago(age),
            row_limit(limit)
        );
        let mut session = self.open_to_write().await?;
        let old = session.write(CALL, &old, &[]).await?;
        let delete =
            DIALECT.delete("{events}", "PRIMARY", "position", old.iter().map(|row| or_null(row.int(0))));
        self.commit_durably(&mut session, CALL, &delete).await.map(|_| old.len())
    }
}

impl_producer!(MySqlOutbox, MySqlConnection);
impl_outbox_admin!(MySqlOutbox);
impl_handles!(MySqlInbox, MySqlOutbox);

impl EventRow for MySqlRow {
    fn bytes(&self, column: &str) -> Result<Option<Vec<u8>>, sqlx::Error> {
        self.try_get_unchecked(column)
    }

    fn int(&self, column: &str) -> Result<Option<i64>, sqlx::Error> {
        self.try_get_unchecked(column)
    }

    /// A session that is not strict can write a date with a zero month or day, which gives `None`.
    fn time(&self, column: &str) -> Result<Option<OffsetDateTime>, sqlx::Error> {
        self.try_column(column)?;
        Ok(self.try_get_unchecked(column).unwrap_or_default())
    }
}
