//! Opening and migrating an inbox, and its `InboxStore`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use aftercommit_core::{BoxFuture, ConfigError, ConsumerName, Fault, Finding, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::admin::Role;
use aftercommit_inbox::driver::control::facts::Side;
use async_trait::async_trait;
use futures_util::future::OptionFuture;
use scopeguard::ScopeGuard;
use sqlx::AssertSqlSafe;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgPool, Postgres};

use super::driver::with_timeout;
use super::footprint::Footprint;
use super::inbox::{PgInbox, Shared};
use super::installation::{Installation, Location, locate};
use super::options::PgInboxOptions;
use super::outbox::PgOutbox;
use super::prepared::{Literal, inline};
use super::protocol::Protocol;
use super::servers::{self, Servers, address};
use super::session::PgSession;
use super::time_settings::{TimeSettings, TimeSettingsCache};
use super::{access, check, fault, migrate, pooler};
use crate::dialect::forwarding::{impl_inbox_admin, impl_inbox_store};
use crate::server;
use crate::sharing::Sharing;
use crate::sharing::turns::Turn;
use crate::url::PgUrl;

impl PgInbox {
    /// Creates an inbox on an existing pool, which needs at least one connection per lane plus two.
    #[must_use]
    pub fn new(pool: PgPool) -> Self {
        Self::with_options(pool, PgInboxOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(pool: PgPool, options: PgInboxOptions) -> Self {
        Self::from_parts(pool, options, None)
    }

    fn from_parts(pool: PgPool, options: PgInboxOptions, servers: Option<Servers>) -> Self {
        let named = options.schema.as_ref().map(|schema| Installation::new(schema.as_str(), &options));
        let installation = named.map(OnceLock::from).unwrap_or_default();
        let timeout = servers.as_ref().map_or(servers::TIMEOUT, |servers| servers.timeout);
        let time_settings =
            options.server_time_settings.then(|| TimeSettingsCache::new(servers.is_some(), timeout));
        Self(Arc::new(Shared {
            sharing: Sharing::of(&pool, &options),
            pool,
            options,
            footprint: servers.as_ref().map(|_| Footprint::default()),
            servers,
            time_settings,
            installation,
            keeps_prepared_statements: AtomicBool::new(false),
            has_checked_grants: AtomicBool::new(false),
            has_unusual_sessions: AtomicBool::new(false),
        }))
    }

    /// Connects with a new pool of ten connections and default options.
    ///
    /// The URL may be written for libpq, a hosting provider or Prisma. Of several hosts, the first that accepts writes is
    /// used, and the store looks for it again when it cannot connect.
    ///
    /// # Errors
    /// [`Fault::Refused`] if the URL is invalid (see [`postgres_server`](crate::url::postgres_server)), [`Fault::Unavailable`] if the server is
    /// unreachable. Neither error contains the URL.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Self::connect_with(url, PgInboxOptions::default()).await
    }

    /// Like [`connect`](Self::connect), with options. Their schema takes precedence over the URL's.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect), also if the [server's time settings](PgInboxOptions::server_time_settings) are
    /// requested and cannot be read.
    ///
    /// # Cancel safety
    /// As for [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: PgInboxOptions) -> Result<Self, StoreError> {
        Self::connect_boxed(url, options).await
    }

    fn connect_boxed(url: &str, mut options: PgInboxOptions) -> BoxFuture<'_, Result<Self, StoreError>> {
        Box::pin(async move {
            let refused = |error: ConfigError| StoreError::new(Fault::Refused, error.to_string());
            let mut url = PgUrl::parse(url).map_err(refused)?;
            if let (None, Some(schema)) = (&options.schema, &url.schema) {
                options = options.schema(schema).map_err(refused)?;
            }
            options.named_statements &= !url.is_pooled;
            url.pool_size = url.pool_size.or(options.pool_size);
            let (servers, pool) = Servers::open(url, options.named_statements).await?;
            let inbox = Self::from_parts(pool, options, Some(servers));
            inbox.time_settings().await?;
            Ok(inbox)
        })
    }

    /// Creates or upgrades the inbox and outbox tables.
    ///
    /// It is idempotent, safe to call from several instances at once, and independent of the application's migrations. A large or
    /// locked outbox is indexed last and concurrently, which waits for the database's open transactions.
    ///
    /// # Errors
    /// [`Fault::Schema`] if the tables are newer than this release or the role may not read their version,
    /// [`Fault::Refused`] if the role may not create or
    /// alter them, or while a consumer or relay runs on an earlier version of them. [`Fault::Unavailable`] or
    /// [`Fault::Conflict`] if a retry may succeed. A failed migration changes no table.
    ///
    /// # Cancel safety
    /// A dropped future has applied either all migrations or none. The next call completes the outbox's index.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.migrate_boxed().await
    }

    fn migrate_boxed(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            // Detached, so that an error or a dropped future cannot return it to the pool inside a transaction.
            let mut conn = self.acquire().await?.detach();
            let target = self.installation_on(&mut conn).await?;
            migrate::run(self, &mut conn, &target, &self.0.options.prefix).await?;
            self.0.installation.get_or_init(|| target);
            Ok(())
        })
    }

    /// For the CLI: the quoted name of `inbox_mirror`.
    #[doc(hidden)]
    pub async fn mirror_table(&self) -> Result<String, StoreError> {
        Ok(self.installation().await?.tables.fill("{mirror}"))
    }

    /// Returns each setting that can lose a commit. [`check`](InboxStore::check) refuses the same ones, but stops at its
    /// first error, such as a missing table.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn durability_findings(&self) -> Result<Vec<Finding>, StoreError> {
        let installed = self.installation().await?;
        let mut conn = self.acquire().await?;
        let checking = check::durability(&mut conn, &self.0.options, &installed);
        let found = with_timeout(self.0.options.response_timeout(), checking).await;
        found.map_err(|source| fault::statement_error("checking the settings", source))
    }

    /// Returns the schema that holds the tables, or in which [`migrate`](Self::migrate) will create them.
    ///
    /// Unless [`PgInboxOptions::schema`] is set, a new installation uses the first schema of the connection's
    /// `search_path`. Once the tables are found, changes to the `search_path` have no effect.
    ///
    /// # Errors
    /// [`Fault::Refused`] if no schema is set and the tables are in `public` or later on the path, but not in its first schema.
    /// [`Fault::Unavailable`] if the server is unreachable.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn schema(&self) -> Result<String, StoreError> {
        Ok(self.installation().await?.schema.clone())
    }

    /// Returns an outbox with the same pool and options. [`migrate`](Self::migrate) creates the tables of both.
    #[must_use]
    pub fn outbox(&self) -> PgOutbox {
        PgOutbox::from_inbox(self.clone())
    }

    /// Opens a session for a relay's or the store's own statements; see [`turns`](crate::sharing::turns).
    pub(super) async fn open_in_turn(&self) -> Result<PgSession, StoreError> {
        let (mut session, turn) = self.acquire_in_turn(self.open()).await?;
        session.turn = turn;
        Ok(session)
    }

    async fn acquire_in_turn<T>(
        &self,
        acquire: BoxFuture<'_, Result<T, StoreError>>,
    ) -> Result<(T, Option<Turn>), StoreError> {
        let Shared { pool, sharing, footprint, .. } = &*self.0;
        let acquire = async {
            let _acquiring = OptionFuture::from(footprint.as_ref().map(|it| it.before_acquiring(pool))).await;
            acquire.await
        };
        sharing.turns.acquire(pool, Box::pin(acquire)).await
    }

    /// Begins a transaction on a connection of the [pool](Self::pool), for your own writes and their events.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if there is no connection.
    ///
    /// # Cancel safety
    /// As sqlx's `Pool::begin`.
    pub async fn begin(&self) -> Result<sqlx::Transaction<'static, sqlx::Postgres>, StoreError> {
        // Unlike the pool's own `begin`, this follows a failover to another host of the URL.
        sqlx::Transaction::begin(self.acquire().await?, None)
            .await
            .map_err(|source| fault::error(Fault::Unavailable, "beginning a transaction", source))
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        &self.0.pool
    }

    pub(crate) fn options(&self) -> &PgInboxOptions {
        &self.0.options
    }

    pub(super) async fn installation(&self) -> Result<Arc<Installation>, StoreError> {
        match self.0.installation.get() {
            Some(known) => Ok(Arc::clone(known)),
            None => self.installation_on(&mut *self.acquire().await?).await,
        }
    }

    /// For callers that hold a connection: waiting for a second one could exhaust the pool.
    pub(super) async fn installation_on(
        &self,
        conn: &mut PgConnection,
    ) -> Result<Arc<Installation>, StoreError> {
        let Shared { installation, options, .. } = &*self.0;
        if let Some(known) = installation.get() {
            return Ok(Arc::clone(known));
        }
        match with_timeout(options.response_timeout(), locate(conn, options)).await {
            Ok(Location::Existing(schema)) => {
                Ok(Arc::clone(installation.get_or_init(|| Installation::new(&schema, options))))
            }
            Ok(Location::Ambiguous(error)) => Err(error),
            Ok(Location::New(schema)) => Ok(Installation::new(&schema, options)),
            Err(source) => Err(fault::statement_error("looking up the schema", source)),
        }
    }

    /// The settings for handlers' transactions on the pool's current server.
    async fn time_settings(&self) -> Result<TimeSettings, StoreError> {
        match &self.0.time_settings {
            Some(cache) => cache.get(&self.0.pool.connect_options()).await,
            None => Ok(TimeSettings::default()),
        }
    }

    /// Skips the query with which [`open`](InboxStore::open) checks the connection, so the session may only read, unless its own SQL checks it.
    pub(super) async fn open_unchecked(&self) -> Result<PgSession, StoreError> {
        let (conn, turn) = self.acquire_in_turn(Box::pin(self.acquire())).await?;
        let mut session = self.session(conn, String::new()).await?;
        session.turn = turn;
        Ok(session)
    }

    async fn session(
        &self,
        mut conn: PoolConnection<Postgres>,
        role: String,
    ) -> Result<PgSession, StoreError> {
        let installed = self.installation_on(&mut conn).await?;
        let protocol = if let Some(known) = installed.protocol.get() {
            Arc::clone(known)
        } else {
            let server = self.0.pool.connect_options();
            let detect = Protocol::detect(&mut conn, &server, &self.0.options, &installed.tables);
            let detected =
                with_timeout(self.0.options.response_timeout(), detect).await.map_err(|source| {
                    fault::error(Fault::Unavailable, "checking the server's features", source)
                })?;
            Arc::clone(installed.protocol.get_or_init(|| Arc::new(detected)))
        };
        let time_settings = self.time_settings().await?;
        Ok(PgSession::new(conn, Arc::clone(&self.0), installed, protocol, time_settings, role))
    }

    /// Checks the server's settings, the tables and a worker's privileges.
    pub(super) async fn check_worker(&self, side: Side) -> Result<(), StoreError> {
        let mut conn = closed_on_drop(self.acquire().await?);
        let installed = self.installation_on(&mut conn).await?;
        let checking = check::run(&mut conn, &self.0.options, &installed, side);
        tokio::time::timeout(self.0.options.response_timeout(), checking).await.unwrap_or_else(|_| {
            Err(StoreError::new(Fault::Unavailable, "timed out checking PostgreSQL's settings"))
        })?;
        if !self.0.has_checked_grants.load(Ordering::Relaxed) {
            let finding = self.open_grants(&mut conn).await?;
            // Only now, so that a failed query is repeated. Of concurrent checks, the first one warns.
            let is_first = !self.0.has_checked_grants.swap(true, Ordering::Relaxed);
            finding.filter(|_| is_first).inspect(|finding| tracing::warn!("{finding}"));
        }
        self.check_pooler(ScopeGuard::into_inner(conn)).await
    }

    async fn check_access(&self, role: Role) -> Result<(), StoreError> {
        let mut conn = closed_on_drop(self.acquire().await?);
        let installed = self.installation_on(&mut conn).await?;
        let checking = access::check(&mut conn, &installed, role);
        tokio::time::timeout(self.0.options.response_timeout(), checking)
            .await
            .unwrap_or_else(|_| Err(StoreError::new(Fault::Unavailable, "timed out checking the tables")))?;
        drop(ScopeGuard::into_inner(conn));
        Ok(())
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
        let mut findings = self.durability_findings().await?;
        let mut conn = closed_on_drop(self.acquire().await?);
        findings.extend(self.open_grants(&mut conn).await?);
        Ok(findings)
    }

    async fn open_grants(&self, conn: &mut PgConnection) -> Result<Option<Finding>, StoreError> {
        let installed = self.installation_on(conn).await?;
        let found =
            with_timeout(self.0.options.response_timeout(), check::open_grants(conn, &installed.tables))
                .await;
        match found {
            Err(source) if fault::of_statement(&source) == Fault::Refused => {
                let what = format!("their grants cannot be read: {source}");
                Ok(Some(Finding::unchecked("the inbox and outbox tables", what, "check them as their owner")))
            }
            found => found.map_err(|source| fault::statement_error("checking the grants", source)),
        }
    }

    async fn check_pooler(&self, first: PoolConnection<Postgres>) -> Result<(), StoreError> {
        let Shared { pool, options, keeps_prepared_statements: has_passed, .. } = &*self.0;
        let allows_two_connections = pool.options().get_max_connections() >= 2;
        let needs_check = options.named_statements && !has_passed.load(Ordering::Relaxed);
        if !needs_check || !allows_two_connections {
            return Ok(());
        }
        // Detached, or concurrent checks could each hold one of the pool's connections and wait for another.
        let mut first = first.detach();
        // Skip the check if the pool is exhausted.
        let Ok(mut second) = pool.acquire().await.map(closed_on_drop) else {
            return Ok(());
        };
        pooler::check_prepared_statements(&mut first, &mut second).await?;
        drop(ScopeGuard::into_inner(second));
        has_passed.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) async fn acquire(&self) -> Result<PoolConnection<Postgres>, StoreError> {
        let Shared { pool, servers, .. } = &*self.0;
        let tried = pool.connect_options();
        let source = match pool.acquire().await {
            Ok(conn) => return Ok(conn),
            Err(source) => source,
        };
        let is_timeout = matches!(source, sqlx::Error::PoolTimedOut);
        // The pool reports a timeout whatever the cause, so connect directly to get the real error.
        match servers {
            Some(servers) if is_timeout || servers.has_several() => {
                let found = servers.find().await?;
                // Another task may have switched the pool meanwhile.
                let has_moved = address(&found) != address(&tried);
                if address(&found) != address(&pool.connect_options()) {
                    tracing::warn!(server = address(&found), "switching to another PostgreSQL host");
                    pool.set_connect_options(found);
                }
                if has_moved {
                    return pool.acquire().await.map_err(|source| server::not_acquired(pool, source));
                }
            }
            None if is_timeout => drop(Servers::of_pool(pool).find().await?),
            _ => {}
        }
        Err(server::not_acquired(pool, source))
    }
}

/// Keeps an error or a dropped future from returning the connection to the pool inside a transaction.
pub(crate) fn closed_on_drop(
    conn: PoolConnection<Postgres>,
) -> ScopeGuard<PoolConnection<Postgres>, fn(PoolConnection<Postgres>)> {
    scopeguard::guard(conn, |conn| drop(conn.detach()))
}

impl_inbox_admin!(PgInbox, PgInbox::check_access, PgInbox::diagnose);

impl_inbox_store!(
    #[async_trait]
    impl InboxStore for PgInbox {
        type Connection = PgConnection;
        type Session = PgSession;

        fn product(&self) -> &'static str {
            "postgres"
        }

        fn max_sessions(&self) -> usize {
            server::max_sessions(&self.0.pool)
        }

        async fn check(&self) -> Result<(), StoreError> {
            self.time_settings().await?;
            self.check_worker(Side::Inbox).await
        }

        async fn open(&self) -> Result<PgSession, StoreError> {
            // If the application left a connection inside a transaction, BEGIN would only warn, and its writes would commit
            // or roll back together with the handler's.
            const ATTEMPTS: usize = 4;
            for _ in 0..ATTEMPTS {
                let mut conn = self.acquire().await?;
                let probe = check::role_if_idle(&mut conn);
                let source = match with_timeout(self.0.options.response_timeout(), probe).await {
                    Ok(Some(role)) => return self.session(conn, role).await,
                    Ok(None) => None,
                    Err(source) => Some(source),
                };
                drop(conn.detach());
                if let Some(source) = source {
                    return Err(fault::error(Fault::Unavailable, "acquiring a connection", source));
                }
                tracing::warn!("closed a pooled connection that was left inside a transaction");
            }
            let what = "the pool's connections were left inside transactions";
            Err(StoreError::new(Fault::Unavailable, what))
        }

        fn wake_relays(&self) {
            self.0.sharing.wake_relays();
            self.notify_relays();
        }

        async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
            // The order makes the planner use the primary key instead of scanning other consumers' records.
            const SQL: &str = "SELECT FROM {messages} WHERE consumer_name = $1 ORDER BY message_id LIMIT 1";
            let sql = inline(SQL, &self.installation().await?.tables, &[Literal::text(consumer.as_str())]);
            let mut conn = self.acquire().await?;
            let query = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut *conn);
            let found = with_timeout(self.0.options.response_timeout(), query).await;
            found
                .map(|rows| rows.is_empty())
                .map_err(|source| fault::statement_error("reading the inbox", source))
        }
    }
);
