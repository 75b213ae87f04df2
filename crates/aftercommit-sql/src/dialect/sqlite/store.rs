//! Opening and migrating an inbox, and its `InboxStore`.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use aftercommit_core::driver::sqlite::version_finding;
use aftercommit_core::{BoxFuture, ConsumerName, Fault, Finding, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::admin::Role;
use async_trait::async_trait;
use sqlx::pool::PoolConnection;
use sqlx::query::Query;
use sqlx::sqlite::{
    Sqlite, SqliteArguments, SqliteConnectOptions, SqliteConnection, SqlitePool, SqlitePoolOptions, SqliteRow,
};
use sqlx::{AssertSqlSafe, FromRow};

use super::file::{DatabaseFile, database_path};
use super::hooks::Hooks;
use super::inbox::{Shared, SqliteInbox};
use super::options::SqliteInboxOptions;
use super::outbox::SqliteOutbox;
use super::session::SqliteSession;
use super::statements::Statements;
use super::transaction::SqliteWriteTransaction;
use super::{check, fault, migrate, sequence_sql};
use crate::clock::Clock;
use crate::dialect::forwarding::{impl_inbox_admin, impl_inbox_store};
use crate::lease;
use crate::sharing::Sharing;

/// The consumers share one connection, and a writer keeps one while it waits for the write lock.
const POOL_SIZE: u32 = 10;

pub(super) type SqliteQuery = Query<'static, Sqlite, SqliteArguments>;

impl SqliteInbox {
    /// Opens or creates a database file, in WAL mode and synced at every commit.
    ///
    /// The pool has up to 10 connections, of which each consumer keeps one.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if the file cannot be opened.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open, but may have created the file.
    pub async fn open(
        path: impl AsRef<Path> + Send,
        options: SqliteInboxOptions,
    ) -> Result<Self, StoreError> {
        Self::connect(options.connect(path.as_ref()), options).await
    }

    /// Opens a file that must exist, and keeps its journal mode. Opening it this way changes nothing, which suits tools
    /// that inspect a database.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if the file is missing or cannot be opened.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future leaves no connection open.
    pub async fn open_existing(
        path: impl AsRef<Path> + Send,
        options: SqliteInboxOptions,
    ) -> Result<Self, StoreError> {
        Self::connect(options.connect_existing(path.as_ref()), options).await
    }

    fn connect(
        file: SqliteConnectOptions,
        options: SqliteInboxOptions,
    ) -> BoxFuture<'static, Result<Self, StoreError>> {
        Box::pin(async move {
            let path = file.get_filename().to_owned();
            let pool = SqlitePoolOptions::new().max_connections(POOL_SIZE).connect_with(file).await;
            let pool = pool
                .map_err(|source| fault::error(&path, Fault::Unavailable, "opening the database", source))?;
            Ok(Self::with_options(pool, options))
        })
    }

    /// Creates an inbox on an existing pool, with default options.
    ///
    /// Set `journal_mode(Wal)`, `synchronous(Full)` and a busy timeout on the pool. [`check`](InboxStore::check)
    /// rejects settings under which commits are not durable.
    #[must_use]
    pub fn new(pool: SqlitePool) -> Self {
        Self::with_options(pool, SqliteInboxOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(pool: SqlitePool, options: SqliteInboxOptions) -> Self {
        let sql = Statements::new(&options);
        let sequences = sequence_sql::Statements::new(&options);
        let leases = lease::Statements::new(&Clock::SQLITE, "(0, $1, $2, $3)");
        let tables = options.tables();
        Self(Arc::new(Shared {
            sharing: Sharing::of(&pool, &options),
            pool,
            options,
            sql,
            sequences,
            leases,
            tables,
            db_file: OnceLock::new(),
        }))
    }

    /// Creates or upgrades the inbox and outbox tables.
    ///
    /// It is idempotent, safe to call from several instances at once, and independent of the application's migrations.
    ///
    /// # Errors
    /// [`Fault::Schema`] if the tables are newer than this release, [`Fault::Refused`] while a consumer or relay runs on an earlier
    /// version of them, [`Fault::Unavailable`] or [`Fault::Conflict`] if a retry may succeed. A failed migration changes nothing.
    ///
    /// # Cancel safety
    /// A dropped future has applied either all migrations or none.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.migrate_boxed().await
    }

    fn migrate_boxed(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.acquire().await?;
            let db_file = self.db_file(&mut conn).await?;
            // Another process with a backlog may hold the write lock for long. The migration reports any error.
            if migrate::is_current(&mut conn, &self.0.options).await.unwrap_or(false) {
                return Ok(());
            }
            let _guard = db_file.write_lock.lock().await;
            let result = migrate::run(&mut conn, &self.0.file(), &self.0.options).await;
            if result.is_err() {
                // It may still be inside a transaction.
                let _ = conn.close().await;
            }
            result
        })
    }

    /// For the CLI: the quoted name of `inbox_mirror`.
    #[doc(hidden)]
    pub async fn mirror_table(&self) -> Result<String, StoreError> {
        Ok(self.0.tables.fill("{mirror}"))
    }

    /// Returns what [`check`](InboxStore::check) only logs: an SQLite library that can corrupt the file.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn durability_findings(&self) -> Result<Vec<Finding>, StoreError> {
        let version = check::version(&mut *self.acquire().await?).await;
        let version = version.map_err(|source| self.error("reading the version", source))?;
        Ok(Vec::from_iter(version_finding(&version)))
    }

    /// SQLite has no privileges.
    async fn check_tables(&self, _: Role) -> Result<(), StoreError> {
        migrate::check(&mut *self.acquire().await?, &self.0.file(), &self.0.options).await
    }

    /// Builds a query, filling in the table names.
    pub(super) fn query(&self, sql: &str) -> SqliteQuery {
        sqlx::query(AssertSqlSafe(self.0.tables.fill(sql)))
    }

    /// Runs a query without taking the write lock.
    pub(super) async fn read<T: for<'r> FromRow<'r, SqliteRow>>(
        &self,
        call: &'static str,
        query: SqliteQuery,
    ) -> Result<Vec<T>, StoreError> {
        let rows = query.fetch_all(&mut *self.acquire().await?).await;
        self.decode(call, &rows.map_err(|source| self.error(call, source))?)
    }

    pub(super) fn decode<T: for<'r> FromRow<'r, SqliteRow>>(
        &self,
        call: &'static str,
        rows: &[SqliteRow],
    ) -> Result<Vec<T>, StoreError> {
        let decoded: Result<_, _> = rows.iter().map(T::from_row).collect();
        decoded.map_err(|source| self.decode_error(call, source))
    }

    pub(super) fn decode_error(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        fault::error(&self.0.file(), Fault::Schema, call, source)
    }

    pub(super) fn error(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        fault::error(&self.0.file(), fault::of_own(&source), call, source)
    }

    /// Returns an outbox with the same pool and options. [`migrate`](Self::migrate) creates the tables of both.
    #[must_use]
    pub fn outbox(&self) -> SqliteOutbox {
        SqliteOutbox::from_inbox(self.clone())
    }

    /// Begins a write transaction, which waits in order with this process's consumers, relays and other such transactions.
    ///
    /// `pool().begin()` polls for SQLite's lock instead, and can fail with `SQLITE_BUSY` during a backlog. [`SqliteOutbox`] has an example.
    ///
    /// # Errors
    /// [`Fault::Conflict`] if the lock is not free within [`busy_timeout`](SqliteInboxOptions::busy_timeout), as always happens inside
    /// a transactional handler, where it costs an attempt. [`Fault::Unavailable`] if there is no connection.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future holds no lock.
    pub async fn begin(&self) -> Result<SqliteWriteTransaction, StoreError> {
        SqliteWriteTransaction::begin(self).await
    }

    /// Returns the connection pool.
    #[must_use]
    pub fn pool(&self) -> &SqlitePool {
        &self.0.pool
    }

    pub(super) async fn acquire(&self) -> Result<PoolConnection<Sqlite>, StoreError> {
        // Checked first, because the pool would replace a missing file with an empty one.
        if let Some(db_file) = self.0.db_file.get() {
            db_file.expect_unchanged("acquiring a connection")?;
        }
        self.0.pool.acquire().await.map_err(|source| self.0.unavailable("acquiring a connection", source))
    }

    pub(super) async fn db_file(&self, conn: &mut SqliteConnection) -> Result<Arc<DatabaseFile>, StoreError> {
        if let Some(known) = self.0.db_file.get() {
            return Ok(Arc::clone(known));
        }
        let file = database_path(conn)
            .await
            .map_err(|source| self.0.unavailable("reading the database's path", source))?;
        Ok(Arc::clone(self.0.db_file.get_or_init(|| Arc::new(DatabaseFile::new(file)))))
    }

    /// Fails if the file was moved, deleted or replaced.
    pub(super) async fn expect_same_file(&self, call: &'static str) -> Result<(), StoreError> {
        match self.0.db_file.get() {
            Some(known) => known.expect_unchanged(call),
            None => self.db_file(&mut *self.acquire().await?).await?.expect_unchanged(call),
        }
    }
}

impl_inbox_admin!(SqliteInbox, SqliteInbox::check_tables, SqliteInbox::durability_findings);

impl_inbox_store!(
    #[async_trait]
    impl InboxStore for SqliteInbox {
        type Connection = SqliteConnection;
        type Session = SqliteSession;

        fn product(&self) -> &'static str {
            "sqlite"
        }

        fn max_sessions(&self) -> usize {
            1
        }

        async fn check(&self) -> Result<(), StoreError> {
            let mut conn = self.acquire().await?;
            let db_file = self.db_file(&mut conn).await?;
            check::run(&mut conn, &db_file.write_lock, &self.0).await
        }

        async fn open(&self) -> Result<SqliteSession, StoreError> {
            let mut conn = self.acquire().await?;
            let db_file = self.db_file(&mut conn).await?;
            let hooks = Hooks::install(&mut conn)
                .await
                .map_err(|source| self.0.unavailable("acquiring a connection", source))?;
            Ok(SqliteSession::new(conn, Arc::clone(&self.0), hooks, db_file))
        }

        fn wake_relays(&self) {
            self.0.sharing.wake_relays();
        }

        async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
            let sql =
                self.0.tables.sql("SELECT NOT EXISTS (SELECT 1 FROM {messages} WHERE consumer_name = ?1)");
            let found =
                sqlx::query_scalar(sql).bind(consumer.as_str()).fetch_one(&mut *self.acquire().await?).await;
            found.map_err(|source| self.error("reading the inbox", source))
        }
    }
);
