//! The broker's connections, which handlers never use. The most recently used one is lent first, so an idle process keeps only one.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use parking_lot::Mutex;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection as _};
use tokio::sync::{MutexGuard, OnceCell, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::error;
use crate::PgInbox;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::pooler;
use crate::dialect::postgres::servers::{TIMEOUT, address};

/// A connection that was unused for this long is tested first.
const PING_AFTER: Duration = Duration::from_millis(100);

/// All but one connection are closed after this long without use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A periodic statement then runs out of turn, so that a slow one cannot stop the others.
const MAX_TURN_WAIT: Duration = Duration::from_millis(250);

pub(super) struct Connections {
    /// Opens the connections and follows a failover. Its pool keeps none, and it has no tables.
    pub(super) server: PgInbox,
    /// Each setting's name, and an expression for its value.
    settings: Vec<(&'static str, String)>,
    /// Whether connections can keep settings and prepared statements.
    keeps_session: OnceCell<bool>,
    permits: Semaphore,
    /// The most recently used is last.
    idle: Mutex<Vec<Connection>>,
    turn: tokio::sync::Mutex<()>,
}

pub(super) struct Connection {
    pub(super) conn: PgConnection,
    /// If so, it has the settings. Otherwise each transaction needs [`Connections::local_settings`].
    pub(super) keeps_session: bool,
    /// Whether the publisher's statement is prepared.
    pub(super) can_publish: bool,
    host: String,
    used_at: Instant,
}

/// Dropping it closes the connection, which may be inside a transaction.
pub(super) struct Lent<'a> {
    pub(super) connection: Connection,
    _permit: SemaphorePermit<'a>,
}

impl Connections {
    pub(super) fn new(server: PgInbox, settings: Vec<(&'static str, String)>) -> Self {
        let permits = Semaphore::new(server.pool().options().get_max_connections() as usize);
        Self {
            server,
            settings,
            keeps_session: OnceCell::new(),
            permits,
            idle: Mutex::default(),
            turn: Default::default(),
        }
    }

    /// A statement that applies the settings to its transaction, and returns no row.
    pub(super) fn local_settings(&self) -> String {
        self.set_all(true)
    }

    fn set_all(&self, is_local: bool) -> String {
        let calls =
            self.settings.iter().map(|(name, value)| format!("set_config('{name}', {value}, {is_local})"));
        format!("SELECT WHERE {} IS NULL", calls.collect::<Vec<_>>().join(" || "))
    }

    /// Periodic statements take turns, so that they need no second connection when they coincide. Cancel safe.
    pub(super) async fn take_turn(&self) -> Option<MutexGuard<'_, ()>> {
        timeout(MAX_TURN_WAIT, self.turn.lock()).await.ok()
    }

    /// Cancel safe.
    pub(super) async fn lend(&self) -> Result<Lent<'_>, StoreError> {
        const BUSY: &str =
            "all connections of the broker are waiting for the server; check it for locks and load";
        let limit = self.server.pool().options().get_acquire_timeout();
        let permit = timeout(limit, self.permits.acquire()).await.ok().and_then(Result::ok);
        let permit = permit.ok_or_else(|| StoreError::new(Fault::Unavailable, BUSY))?;
        let idle = self.idle.lock().pop();
        if let Some(mut connection) = idle {
            let is_recent = connection.used_at.elapsed() < PING_AFTER;
            let is_current = connection.host == self.host();
            if is_current
                && (is_recent || with_timeout(limit.min(TIMEOUT), connection.conn.ping()).await.is_ok())
            {
                return Ok(Lent { connection, _permit: permit });
            }
            self.idle.lock().clear();
        }
        Ok(Lent { connection: self.open().await?, _permit: permit })
    }

    /// Keeps the connection if its call has succeeded. `call` is what it was doing.
    pub(super) fn finish<T>(
        &self,
        mut lent: Lent<'_>,
        call: &str,
        response: Result<T, sqlx::Error>,
    ) -> Result<T, StoreError> {
        let response = response.map_err(|source| error::of_statement(call, source));
        let mut idle = self.idle.lock();
        match &response {
            Ok(_) => {
                idle.retain(|connection| connection.used_at.elapsed() < IDLE_TIMEOUT);
                lent.connection.used_at = Instant::now();
                idle.push(lent.connection);
            }
            // The others are probably broken too.
            Err(error) if error.fault() == Fault::Unavailable => idle.clear(),
            Err(_) => {}
        }
        response
    }

    fn host(&self) -> String {
        address(&self.server.pool().connect_options())
    }

    async fn open(&self) -> Result<Connection, StoreError> {
        let mut conn = self.server.acquire().await?.detach();
        let keeps_session = with_timeout(TIMEOUT, self.set_up(&mut conn)).await;
        let keeps_session =
            keeps_session.map_err(|source| error::of_statement("preparing a connection", source))?;
        Ok(Connection { conn, keeps_session, can_publish: false, host: self.host(), used_at: Instant::now() })
    }

    async fn set_up(&self, conn: &mut PgConnection) -> Result<bool, sqlx::Error> {
        let server = self.server.pool().connect_options();
        let is_dedicated = self.keeps_session.get_or_try_init(|| pooler::is_dedicated(conn, &server)).await?;
        let keeps_session = *is_dedicated && self.server.options().named_statements;
        if keeps_session {
            sqlx::raw_sql(AssertSqlSafe(self.set_all(false))).execute(conn).await?;
        }
        Ok(keeps_session)
    }
}
