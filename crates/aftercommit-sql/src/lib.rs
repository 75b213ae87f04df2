//! PostgreSQL, MySQL and SQLite stores for aftercommit's transactional inbox and outbox, built on sqlx.
//!
//! Enable the `sqlx-postgres`, `sqlx-mysql` (also for MariaDB) or `sqlx-sqlite` feature; none is on by default. `sqlx-postgres-tls` adds
//! TLS for PostgreSQL. `postgres`, `mysql`, `sqlite` and `tls` are the same with sqlx's `time` feature. A store uses
//! your pool or opens its own. Its migrations are separate from `sqlx::migrate!` and create ordinary tables that you
//! can query: `inbox_messages` (handled messages), `inbox_attempts` (failure and start counters), `inbox_sequences`
//! (the position of each aggregate), `inbox_failures` (retries and dead letters), `inbox_failure_keys`, `inbox_aggregates`,
//! `inbox_leases`, `inbox_retention`, `inbox_sources`, `inbox_archive`, `inbox_pauses`, `inbox_instances`,
//! `inbox_activity`, `inbox_audit`, `inbox_discards`, `inbox_successes`, `inbox_mirror`, `inbox_losses`,
//! `inbox_deployments`, `inbox_rebuilds`, `outbox_events`, `outbox_scheduled`, `outbox_recurring`, `outbox_routes` and `outbox_relays`.
//! [`OutboxSql`] needs no feature, `sea-orm` lets handlers use SeaORM, and `pgqueue` makes PostgreSQL the broker too.
//!
//! ```no_run
//! # #[cfg(feature = "sqlx-postgres")]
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
//! transaction. SQLite blocks a handler's COMMIT, and MySQL with XA also every statement that commits implicitly. PostgreSQL, and MySQL
//! with plain transactions, commit the message's writes up to that point. On MySQL and SQLite, a failed statement usually undoes only
//! itself, so a handler that ignores its error commits the other writes. `SET` without `LOCAL` persists on the connection.
//!
//! # Startup checks
//! `check` rejects:
//!
//! - A missing table, tables of another schema version, and a role without a [worker](aftercommit_inbox::driver::admin::Role)'s privileges.
//!   The error then ends with the `GRANT` that provides all of them.
//! - On PostgreSQL: `fsync`, `full_page_writes` or `synchronous_commit` off; `synchronous_commit = local` with
//!   synchronous standbys; unlogged tables; standbys; read-only transactions; encodings other than
//!   UTF8; poolers that do not support prepared statements.
//! - On MySQL and MariaDB: `innodb_flush_log_at_trx_commit` 0 or 2; `sync_binlog` other than 1 with a binary log;
//!   `innodb_doublewrite` off; tables that are not InnoDB; read-only servers; several primaries.
//! - On SQLite: `synchronous` below FULL (below EXTRA with `journal_mode = DELETE`); `journal_mode` MEMORY or OFF;
//!   in-memory databases; read-only files.
//!
//! On Neon and Aurora, the settings that protect only the server's own files are ignored.
//!
//! Failover to an asynchronous standby loses the commits that it had not received. No check can detect that.

// The shared modules also hold statements with RETURNING, which MySQL lacks.
#![cfg_attr(
    all(feature = "sqlx-mysql", not(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))),
    allow(dead_code)
)]

#[cfg(feature = "_database")]
mod audit;
#[cfg(feature = "_database")]
mod clock;
#[cfg(feature = "_database")]
mod control;
#[cfg(feature = "_database")]
mod counters;
#[cfg(feature = "_database")]
mod deployments;
#[cfg(feature = "_database")]
mod dialect;
pub mod driver;
#[cfg(feature = "_database")]
mod duplicate;
#[cfg(feature = "_database")]
mod durability;
mod encode;
#[cfg(feature = "_database")]
mod event_versions;
#[cfg(feature = "_database")]
mod executor;
#[cfg(feature = "_database")]
mod facts;
#[cfg(feature = "_database")]
mod failures;
#[cfg(feature = "_database")]
mod fault;
#[cfg(feature = "_database")]
mod inbox_admin;
#[cfg(feature = "_database")]
mod lease;
#[cfg(feature = "_database")]
mod liveness;
#[cfg(feature = "_database")]
mod migration;
mod names;
#[cfg(feature = "_database")]
mod outbox_admin;
#[cfg(feature = "_database")]
mod outbox_backlog;
#[cfg(feature = "_database")]
mod outbox_claim;
#[cfg(feature = "_database")]
mod outbox_poll;
#[cfg(feature = "_database")]
mod outbox_recurring;
#[cfg(feature = "_database")]
mod outbox_routes;
#[cfg(feature = "_database")]
mod outbox_row;
#[cfg(feature = "_database")]
mod outbox_size;
mod outbox_sql;
#[cfg(feature = "_database")]
mod outbox_takeover;
#[cfg(feature = "pgqueue")]
pub mod pgqueue;
#[cfg(feature = "_database")]
mod progress;
#[cfg(feature = "_database")]
mod recorded_consumers;
#[cfg(feature = "_database")]
mod records;
mod repeated;
#[cfg(feature = "_database")]
mod retention;
#[cfg(feature = "_database")]
mod roles;
#[cfg(feature = "_database")]
mod row;
#[cfg(feature = "_database")]
mod scan_hint;
#[cfg(feature = "_database")]
mod scheduler;
#[cfg(all(feature = "sea-orm", feature = "_database"))]
pub mod sea_orm;
#[cfg(feature = "_database")]
mod sequences;
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
mod server;
#[cfg(feature = "_database")]
mod session;
#[cfg(feature = "_database")]
mod sharing;
#[cfg(feature = "_database")]
mod syntax;
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
mod timeout;
#[cfg(feature = "_database")]
mod url;
#[cfg(feature = "_database")]
mod verifying;

#[cfg(all(feature = "sea-orm", feature = "_database"))]
pub use self::sea_orm::{SeaOrmConnection, SeaOrmSavepoint};
#[cfg(feature = "sqlx-mysql")]
pub use dialect::mysql::{MySqlInbox, MySqlInboxOptions, MySqlOutbox, MySqlOutboxOptions};
#[cfg(feature = "sqlx-postgres")]
pub use dialect::postgres::{PgInbox, PgInboxOptions, PgOutbox, PgOutboxOptions};
#[cfg(feature = "sqlx-sqlite")]
pub use dialect::sqlite::{
    SqliteInbox, SqliteInboxOptions, SqliteOutbox, SqliteOutboxOptions, SqliteWriteTransaction,
};
#[cfg(feature = "_database")]
pub use durability::UnsafeSettings;
pub use outbox_sql::{OutboxSql, Statement};
/// The version of sqlx whose connections handlers receive.
#[cfg(feature = "_database")]
pub use sqlx;
