//! The outbox in MySQL.
//!
//! A relay's transactions lock no gaps, and wait for no row that a producer has locked. So it cannot deadlock with a producer.

mod append;
mod claim;
mod replication;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_core::handling::is_rebuilding;
use aftercommit_core::{StoreError, Subscription};
use aftercommit_inbox::InboxStore as _;
use aftercommit_outbox::driver::routes::RouteRecord;
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use aftercommit_outbox::{Cancellation, Event, OutboxStore};
use async_trait::async_trait;
use sqlx::Row as _;
use sqlx::mysql::{MySqlConnection, MySqlPool, MySqlRow};
use time::OffsetDateTime;

use super::check;
use super::executor::WRITER_LOCK;
use super::inbox::MySqlInbox;
use super::options::MySqlOutboxOptions;
use super::syntax::{DIALECT, NO_OP, NOW, text};
use crate::dialect::forwarding::impl_outbox_admin;
use crate::executor::{Database, Durability, Executor as _, list, or_null};
use crate::outbox_admin::AdminOutbox;
use crate::outbox_claim::{self, Cursor, ScanHint};
use crate::outbox_routes::RouteOutbox;
use crate::outbox_row::EventRow;
use crate::outbox_sql::{Backend, OutboxSql};
use crate::row::UnsentUpdate;
use crate::scheduler::Scheduler;
use crate::syntax::row_limit;
use crate::{outbox_backlog, outbox_poll, outbox_routes};
use replication::WaitingCommits;

/// Unpublished and due, with no lease or an expired one.
const DUE: &str = "outcome IS NULL AND next_attempt_at <= utc_timestamp(6) AND (locked_until IS NULL OR locked_until <= utc_timestamp(6))";

/// A transactional outbox in MySQL or MariaDB. Cheap to clone.
///
/// A producer or relay opens it directly; a consumer gets it from [`MySqlInbox::outbox`]. A relay borrows up to
/// one connection per lane plus four.
///
/// ```no_run
/// use aftercommit_core::{BoxError, Destination, Message};
/// use aftercommit_outbox::{Event, OutboxStore};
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
/// outbox.append(&mut tx, &[event]).await?;
/// tx.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct MySqlOutbox {
    inbox: MySqlInbox,
    statements: Arc<OutboxSql>,
    scheduler: Arc<Scheduler>,
    scan_hint: Arc<ScanHint<Cursor<OffsetDateTime>>>,
    turn: Arc<tokio::sync::Mutex<()>>,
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
            scan_hint: Arc::default(),
            turn: Arc::default(),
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

impl aftercommit_inbox::driver::store::IntoInbox for MySqlOutbox {
    type Inbox = MySqlInbox;

    fn into_inbox(self) -> MySqlInbox {
        self.inbox
    }
}

#[async_trait]
impl OutboxStore for MySqlOutbox {
    type Connection = MySqlConnection;

    fn product(&self) -> &'static str {
        self.inbox.product()
    }

    async fn check(&self) -> Result<(), StoreError> {
        check::run(&self.inbox).await
    }

    async fn append(&self, db: &mut MySqlConnection, events: &[Event]) -> Result<(), StoreError> {
        if is_rebuilding() {
            return Ok(());
        }
        events.iter().for_each(Event::warn_if_keyless);
        self.append_events(db, events).await
    }

    async fn schedule(
        &self,
        db: &mut MySqlConnection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<(), StoreError> {
        if is_rebuilding() {
            return Ok(());
        }
        self.schedule_events(db, events, not_before).await
    }

    async fn cancel(&self, db: &mut MySqlConnection, id: &str) -> Result<Cancellation, StoreError> {
        if is_rebuilding() {
            return Ok(Cancellation::NotFound);
        }
        self.cancel_event(db, id).await
    }

    fn wake_relays(&self) {
        self.inbox.wake_relays();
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
        if !outbox_poll::prepare_claim(&self.inbox, &self.scheduler, &lock, wanted).await? {
            return Ok(Vec::new());
        }
        outbox_claim::claim(self, token, lease, wanted).await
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
            self.scan_hint.reset();
        }
        released
    }

    async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
        self.delete_published(None, age, limit).await
    }

    /// Each retry moves an event's due time, so a delayed event's age counts from `occurred_at`. The events with the
    /// longest delays have been retried most, so a sample of them gives the oldest age.
    async fn backlog(&self) -> Result<Backlog, StoreError> {
        outbox_backlog::read(&self.inbox).await
    }

    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError> {
        crate::facts::last_relay(&self.inbox).await
    }

    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError> {
        crate::facts::running_relays(&self.inbox).await
    }

    async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError> {
        crate::facts::record_relay(&self.inbox, heartbeat).await
    }

    async fn now(&self) -> Result<OffsetDateTime, StoreError> {
        outbox_routes::now(self).await
    }

    async fn route(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError> {
        outbox_routes::read(self, route).await
    }

    async fn record_missing(
        &self,
        route: &Subscription,
        since: Option<OffsetDateTime>,
    ) -> Result<(), StoreError> {
        outbox_routes::record_missing(self, route, since).await
    }

    async fn record_verified(
        &self,
        route: &Subscription,
        time: OffsetDateTime,
        version: Option<i64>,
    ) -> Result<(), StoreError> {
        outbox_routes::record_verified(self, route, time, version).await
    }

    async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError> {
        outbox_routes::revoke_claims(self, grace).await
    }

    async fn republish(
        &self,
        published: RangeInclusive<OffsetDateTime>,
        limit: usize,
    ) -> Result<usize, StoreError> {
        outbox_routes::republish(self, published, limit).await
    }

    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.delete_published(Some(time), age, limit).await
    }
}

#[async_trait]
impl RouteOutbox for MySqlOutbox {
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

impl_outbox_admin!(MySqlOutbox);

impl AdminOutbox for MySqlOutbox {}

impl std::fmt::Debug for MySqlOutbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MySqlOutbox").field("options", &self.inbox.0.options).finish_non_exhaustive()
    }
}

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
