//! PostgreSQL and SQLite stores for aftercommit's transactional inbox and outbox, built on sqlx.
//!
//! Enable the `postgres` or `sqlite` feature; neither is on by default. `tls` adds TLS for PostgreSQL. A store uses
//! your pool or opens its own. Its migrations are separate from `sqlx::migrate!` and create ordinary tables that you
//! can query: `inbox_messages` (handled messages), `inbox_attempts` (failure and start counters), `inbox_sequences`
//! (the position of each aggregate), `inbox_failures` (retries and dead letters), `inbox_failure_keys`, `inbox_aggregates`,
//! `inbox_leases`, `inbox_retention`, `inbox_sources`, `inbox_archive`, `inbox_pauses`, `inbox_instances`,
//! `inbox_activity`, `inbox_audit`, `outbox_events` and `outbox_scheduled`.
//! [`OutboxSql`] needs no feature, and `sea-orm` lets handlers use SeaORM.
//!
//! ```no_run
//! # #[cfg(feature = "postgres")]
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use aftercommit_inbox::InboxStore;
//! use aftercommit_sql::PgInbox;
//!
//! let inbox = PgInbox::connect("postgres://app@localhost/shop").await?;
//! inbox.migrate().await?;
//! inbox.check().await?;
//! # Ok(()) }
//! ```
//!
//! # Handlers and the transaction
//! A handler may do anything on its connection except end the transaction; sqlx's nested `begin` creates a savepoint.
//! The proof before COMMIT fails a handler that sent COMMIT or ROLLBACK, or ignored an error that aborted a PostgreSQL
//! transaction. SQLite blocks a handler's COMMIT. PostgreSQL commits a single message's writes up to that point. `SET`
//! without `LOCAL` persists on the connection.
//!
//! # Startup checks
//! `check` rejects:
//!
//! - Missing tables, or tables of another schema version.
//! - On PostgreSQL: `fsync`, `full_page_writes` or `synchronous_commit` off; `synchronous_commit = local` with
//!   synchronous standbys; unlogged tables; missing privileges; standbys; read-only transactions; encodings other than
//!   UTF8; poolers that do not support prepared statements.
//! - On SQLite: `synchronous` below FULL (below EXTRA with `journal_mode = DELETE`); `journal_mode` MEMORY or OFF;
//!   in-memory databases; read-only files.
//!
//! Failover to an asynchronous standby loses the commits that it had not received. No check can detect that.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod audit;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod clock;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod control;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod counters;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod dialect;
mod encode;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod executor;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod failures;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod fault;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod inbox_admin;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod lease;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod migration;
mod names;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod outbox_admin;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod outbox_claim;
mod outbox_sql;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod progress;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod retention;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod row;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod scheduler;
#[cfg(all(feature = "sea-orm", any(feature = "postgres", feature = "sqlite")))]
pub mod sea_orm;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sequences;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod session;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod url;

#[cfg(all(feature = "sea-orm", any(feature = "postgres", feature = "sqlite")))]
pub use self::sea_orm::{SeaOrmConnection, SeaOrmSavepoint};
#[cfg(feature = "postgres")]
pub use dialect::postgres::{PgInbox, PgInboxOptions, PgOutbox, PgOutboxOptions, PgSession};
#[cfg(feature = "sqlite")]
pub use dialect::sqlite::{
    SqliteInbox, SqliteInboxOptions, SqliteOutbox, SqliteOutboxOptions, SqliteSession,
};
pub use outbox_sql::{OutboxSql, Statement};
/// The version of sqlx whose connections handlers receive.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use sqlx;
#[cfg(feature = "postgres")]
pub use url::postgres_server;
#[cfg(feature = "sqlite")]
pub use url::sqlite_file;
