//! Opening and migrating an inbox, and its `InboxStore`.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, ConsumerName, Fault, Finding, StoreError};
use aftercommit_inbox::InboxStore;
use async_trait::async_trait;
use sqlx::mysql::{MySql, MySqlConnectOptions, MySqlConnection, MySqlPool, MySqlPoolOptions};
use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};

use super::inbox::{MySqlInbox, Shared};
use super::options::MySqlInboxOptions;
use super::outbox::MySqlOutbox;
use super::session::MySqlSession;
use super::statements::{ROLLBACK, Statements};
use super::syntax::text;
use super::{access, check, fault, migrate};
use crate::dialect::forwarding::{impl_inbox_admin, impl_inbox_store};
use crate::executor::Database as _;
use crate::names::{Name, Tables, backquoted};
use crate::server;
use crate::sharing::Sharing;
use crate::timeout::with_timeout;
use crate::url::MySqlUrl;

/// The default timeout for connecting and for acquiring a connection.
const TIMEOUT: Duration = Duration::from_secs(10);

/// rustls refuses some servers that the mysql client accepts, such as one with an X.509 version 1 certificate.
const HANDSHAKE_FIX: &str = "the server needs TLS 1.2 or later and an X.509 version 3 certificate, unless the URL has \
    ssl-mode=DISABLED; a verified certificate must name the URL's host, and come from the system's certificate authorities or from \
    ssl-ca; if it names no such host, set ssl-mode=VERIFY_CA, give the environment variable SSL_CERT_FILE the value of ssl-ca, and \
    unset SSL_CERT_DIR";

impl MySqlInbox {
    /// Creates an inbox on an existing pool, which needs at least one connection per lane plus two.
    #[must_use]
    pub fn new(pool: MySqlPool) -> Self {
        Self::with_options(pool, MySqlInboxOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(pool: MySqlPool, options: MySqlInboxOptions) -> Self {
        let server = pool.connect_options();
        let schema = options.schema.as_ref().map(Name::as_str).or(server.get_database());
        Self(Arc::new(Shared {
            sharing: Sharing::of(&pool, &options),
            tables: Tables::quoted_by(backquoted, schema, &options.prefix),
            schema: schema.map(str::to_owned),
            sql: Statements::new(&options),
            pool,
            options,
        }))
    }

    /// Connects with a new pool of ten connections and default options.
    ///
    /// # Errors
    /// [`Fault::Refused`] if the URL is invalid (see [`mysql_server`](crate::url::mysql_server)), [`Fault::Unavailable`] if the server is
    /// unreachable or the TLS handshake fails. Neither error contains the URL.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open.
    pub async fn connect(url: &str) -> Result<Self, StoreError> {
        Self::connect_with(url, MySqlInboxOptions::default()).await
    }

    /// Like [`connect`](Self::connect), with options.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// As for [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: MySqlInboxOptions) -> Result<Self, StoreError> {
        let url = MySqlUrl::parse(url).map_err(|error| StoreError::new(Fault::Refused, error.to_string()))?;
        let timeout = url.connect_timeout.unwrap_or(TIMEOUT);
        reach(&url.server, timeout).await?;
        let pool = MySqlPoolOptions::new()
            .max_connections(url.pool_size.or(options.pool_size).unwrap_or(10))
            .acquire_timeout(url.pool_timeout.unwrap_or(timeout.max(TIMEOUT)));
        Ok(Self::with_options(pool.connect_lazy_with(url.server), options))
    }

    /// Creates or upgrades the inbox and outbox tables.
    ///
    /// It is idempotent, safe to call from several instances at once, and independent of the application's migrations.
    ///
    /// # Errors
    /// [`Fault::Schema`] if the tables are newer than this release, the user may not read their version, or the application has a
    /// table of the same name.
    /// [`Fault::Refused`] if the user may not create or alter them, or while a consumer or relay runs on an earlier version of them.
    /// [`Fault::Unavailable`] or [`Fault::Conflict`] if a retry may succeed.
    ///
    /// # Cancel safety
    /// MySQL commits each table by itself, so an error or a dropped future may leave a part of the migration. The next call completes it.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        migrate::run(self).await
    }

    /// For the CLI: the quoted name of `inbox_mirror`.
    #[doc(hidden)]
    pub async fn mirror_table(&self) -> Result<String, StoreError> {
        Ok(self.0.tables.fill("{mirror}"))
    }

    /// Returns each setting that can lose a commit, and each table that cannot roll back. [`check`](InboxStore::check) refuses the
    /// same settings, but stops at its first error, such as a missing table.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn durability_findings(&self) -> Result<Vec<Finding>, StoreError> {
        check::durability(self).await
    }

    /// Returns the database that holds the tables, or in which [`migrate`](Self::migrate) will create them.
    ///
    /// # Errors
    /// [`Fault::Schema`] if neither the options nor the connection name one.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn schema(&self) -> Result<String, StoreError> {
        if let Some(schema) = &self.0.schema {
            return Ok(schema.clone());
        }
        let rows = self.select("reading the database's name", "SELECT database()").await?;
        let what = "no database is selected; name one in the URL, or set the schema";
        rows.first()
            .and_then(|row| row.text(0))
            .map(str::to_owned)
            .ok_or_else(|| StoreError::new(Fault::Schema, what))
    }

    /// Returns an outbox with the same pool and options. [`migrate`](Self::migrate) creates the tables of both.
    #[must_use]
    pub fn outbox(&self) -> MySqlOutbox {
        MySqlOutbox::from_inbox(self.clone())
    }

    /// Opens a session for a relay's or the store's own statements; see [`turns`](crate::sharing::turns).
    pub(super) async fn open_in_turn(&self) -> Result<MySqlSession, StoreError> {
        let (mut session, turn) = self.0.sharing.turns.acquire(&self.0.pool, self.open()).await?;
        session.turn = turn;
        Ok(session)
    }

    /// Begins a transaction on a connection of the [pool](Self::pool), for your own writes and their events.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if there is no connection.
    ///
    /// # Cancel safety
    /// As sqlx's `Pool::begin`.
    pub async fn begin(&self) -> Result<sqlx::Transaction<'static, sqlx::MySql>, StoreError> {
        self.0.pool.begin().await.map_err(|source| fault::error("beginning a transaction", source))
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &MySqlPool {
        &self.0.pool
    }

    /// Returns a connection that is outside a transaction. If the application left one open, beginning another would commit it.
    pub(super) async fn acquire(&self) -> Result<PoolConnection<MySql>, StoreError> {
        const ATTEMPTS: usize = 4;
        for _ in 0..ATTEMPTS {
            let mut conn = match self.0.pool.acquire().await {
                Ok(conn) => conn,
                Err(source) => return Err(self.not_acquired(source).await),
            };
            // The first statement fails inside a transaction, and the second undoes it.
            let probe = sqlx::raw_sql(AssertSqlSafe(format!("SET TRANSACTION READ WRITE; {ROLLBACK}")));
            match with_timeout(self.0.options.response_timeout(), probe.execute(&mut *conn)).await {
                Ok(_) if !conn.is_in_transaction() => return Ok(conn),
                Err(source) if fault::number(&source) != Some(fault::IN_TRANSACTION) => {
                    let is_syntax_error =
                        fault::number(&source).is_some_and(|number| fault::SYNTAX.contains(&number));
                    let mut conn = conn.detach();
                    if is_syntax_error && self.lacks_completion_clauses(&mut conn).await {
                        let what = format!(
                            "the server does not support `{ROLLBACK}`; connect to MySQL or MariaDB itself, because Vitess and \
                             similar proxies are not supported"
                        );
                        return Err(StoreError::new(Fault::Refused, what));
                    }
                    return Err(fault::with_fault(Fault::Unavailable, "acquiring a connection", source));
                }
                _ => drop(conn.detach()),
            }
            tracing::warn!("closed a pooled connection that was left inside a transaction");
        }
        Err(StoreError::new(Fault::Unavailable, "the pool's connections were left inside transactions"))
    }

    /// Whether the connection works, and only the store's form of ROLLBACK fails. Waiting would not change that.
    async fn lacks_completion_clauses(&self, conn: &mut MySqlConnection) -> bool {
        let timeout = self.0.options.response_timeout();
        let is_usable = with_timeout(timeout, sqlx::raw_sql("ROLLBACK").execute(&mut *conn)).await.is_ok();
        is_usable
            && matches!(
                with_timeout(timeout, sqlx::raw_sql(ROLLBACK).execute(conn)).await,
                Err(sqlx::Error::Database(_))
            )
    }

    async fn not_acquired(&self, source: sqlx::Error) -> StoreError {
        // The pool reports a timeout whatever the cause, so connect directly to get the real error.
        if matches!(source, sqlx::Error::PoolTimedOut)
            && let Err(error) = reach(&self.0.pool.connect_options(), TIMEOUT).await
        {
            return error;
        }
        server::not_acquired(&self.0.pool, source)
    }
}

/// Opens and closes one connection.
fn reach(server: &MySqlConnectOptions, timeout: Duration) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async move {
        with_timeout(timeout, async { server.connect().await?.close().await }).await.map_err(|source| {
            let address = match server.get_socket() {
                Some(socket) => socket.display().to_string(),
                None => format!("{}:{}", server.get_host(), server.get_port()),
            };
            let what = if server::is_failed_handshake(&source) {
                format!("MySQL at {address} failed the TLS handshake; {HANDSHAKE_FIX}")
            } else {
                format!("failed to connect to MySQL at {address}")
            };
            StoreError::new(Fault::Unavailable, what).with_source(source)
        })
    })
}

impl_inbox_admin!(MySqlInbox, access::check, check::diagnose);

impl_inbox_store!(
    #[async_trait]
    impl InboxStore for MySqlInbox {
        type Connection = MySqlConnection;
        type Session = MySqlSession;

        fn product(&self) -> &'static str {
            "mysql"
        }

        fn max_sessions(&self) -> usize {
            server::max_sessions(&self.0.pool)
        }

        async fn check(&self) -> Result<(), StoreError> {
            check::run(self).await
        }

        async fn open(&self) -> Result<MySqlSession, StoreError> {
            Ok(MySqlSession::new(self.acquire().await?, Arc::clone(&self.0)))
        }

        fn wake_relays(&self) {
            self.0.sharing.wake_relays();
        }

        async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
            let sql = format!(
                "SELECT 1 FROM {{messages}} WHERE consumer_name = {} LIMIT 1",
                text(consumer.as_str())
            );
            Ok(self.select("reading the inbox", &sql).await?.is_empty())
        }
    }
);
