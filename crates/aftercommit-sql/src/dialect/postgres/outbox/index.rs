//! The index that keeps events without a sequence in insertion order.
//!
//! A large outbox is indexed after the migration's transaction, so the schema version does not show that the index exists. A relay
//! checks for it.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection as _};

use super::super::fault;
use super::super::migrate::if_missing;
use super::super::syntax::DIALECT;
use crate::names::Tables;

const CREATE: &str = include_str!("../../../../migrations/postgres/0004/outbox_events.sql");

/// A plain build blocks producers while it reads the table. Up to this size, that takes about a second.
const MAX_TABLE_BYTES: i64 = 256 << 20;

/// The transaction that holds the build's lock is idle and has no snapshot, so the build does not wait for it.
const BEGIN_LOCK: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = 0";

const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The PL/pgSQL statements that replace the index of schema 3, at any size of the outbox.
pub(in super::super) fn script(tables: &Tables) -> String {
    let former = &tables.unsequenced;
    format!("IF to_regclass('{former}') IS NOT NULL THEN\n    DROP INDEX {former};\nEND IF;\n")
        + &if_missing(&tables.append_order, CREATE)
}

/// Replaces the index of schema 3, as far as that blocks producers only briefly. `conn` is in a transaction.
///
/// Returns whether [`build_concurrently`] has to create the index.
pub(in super::super) async fn add(conn: &mut PgConnection, tables: &Tables) -> Result<bool, sqlx::Error> {
    let has_former = is_valid(conn, &tables.unsequenced).await?.is_some();
    let found = is_valid(conn, &tables.append_order).await?;
    if found == Some(true) && !has_former {
        return Ok(false);
    }
    let Some(size) = size_if_owned(conn, tables).await? else { return Ok(false) };
    // This needs the stronger lock, and raising a lock could deadlock with a producer. If it fails, the next migration tries again.
    if has_former {
        run_unless_locked(conn, format!("DROP INDEX {}", tables.unsequenced)).await?;
    }
    let is_built = match found {
        Some(is_valid) => is_valid,
        None => size <= MAX_TABLE_BYTES && run_unless_locked(conn, tables.fill(CREATE)).await?,
    };
    Ok(!is_built)
}

/// Returns whether the statement succeeded.
async fn run_unless_locked(conn: &mut PgConnection, sql: String) -> Result<bool, sqlx::Error> {
    let mut savepoint = conn.begin().await?;
    // Producers would queue behind a waiting lock request.
    let sql = format!("SET LOCAL lock_timeout = '1s'; {sql}");
    match sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *savepoint).await {
        Ok(_) => savepoint.commit().await.map(|()| true),
        Err(sqlx::Error::Database(error)) => {
            tracing::debug!(%error, "failed to change an index of the outbox without waiting");
            savepoint.rollback().await.map(|()| false)
        }
        Err(error) => Err(error),
    }
}

/// Creates the index without blocking producers, or waits until another instance has. Neither connection is in a transaction.
///
/// `locker` holds a transaction-level lock meanwhile, which is safe behind a transaction pooler.
pub(in super::super) async fn build_concurrently(
    conn: &mut PgConnection,
    locker: &mut PgConnection,
    tables: &Tables,
) -> Result<(), sqlx::Error> {
    let index = &tables.append_order;
    tracing::info!(
        target: "aftercommit_sql::index",
        "building the index {index}; this waits for the database's open transactions, and does not block producers"
    );
    let mut lock = locker.begin_with(BEGIN_LOCK).await?;
    // A statement that waited for the lock would have a snapshot, for which the other instance's build would wait in turn. So would
    // the open portal of a statement with parameters.
    let key = (DIALECT.text)(&format!("aftercommit {index}"));
    let try_lock = format!("SELECT 1 WHERE pg_try_advisory_xact_lock(hashtextextended({key}, 0))");
    while sqlx::raw_sql(AssertSqlSafe(try_lock.clone())).fetch_all(&mut *lock).await?.is_empty() {
        tokio::time::sleep(LOCK_RETRY_INTERVAL).await;
    }
    let found = is_valid(conn, index).await?;
    if found == Some(false) {
        // An interrupted build has left it.
        sqlx::raw_sql(AssertSqlSafe(format!("DROP INDEX CONCURRENTLY {index}"))).execute(&mut *conn).await?;
    }
    if found != Some(true) {
        sqlx::raw_sql(AssertSqlSafe(create_concurrently(tables))).execute(&mut *conn).await?;
    }
    lock.commit().await
}

/// The statement, on one line.
fn create_concurrently(tables: &Tables) -> String {
    let lines: Vec<_> = CREATE.lines().filter(|line| !line.starts_with("--")).map(str::trim).collect();
    tables.fill(&lines.join(" ").replacen("INDEX", "INDEX CONCURRENTLY", 1))
}

/// Fails unless the index is usable. Without it, a claim would read the whole outbox for each aggregate.
pub(in super::super) async fn check(conn: &mut PgConnection, tables: &Tables) -> Result<(), StoreError> {
    let index = &tables.append_order;
    let found = is_valid(conn, index).await;
    let fix = match found.map_err(|source| fault::statement_error("checking the outbox's index", source))? {
        Some(true) => return Ok(()),
        Some(false) => "unless it is being built, run migrate() as the table's owner".to_owned(),
        None => format!("as the table's owner, run migrate() or: {}", create_concurrently(tables)),
    };
    let what = format!(
        "the index {index}, which a relay needs to keep an aggregate's order, is missing or invalid; {fix}"
    );
    Err(StoreError::new(Fault::Schema, what))
}

/// The outbox's size in bytes. `None` if it does not exist, or if this role may not index it.
async fn size_if_owned(conn: &mut PgConnection, tables: &Tables) -> Result<Option<i64>, sqlx::Error> {
    let sql = "SELECT pg_relation_size(oid) FROM pg_class WHERE oid = to_regclass($1) AND pg_has_role(relowner, 'USAGE')";
    sqlx::query_scalar(sql).bind(&tables.events).persistent(false).fetch_optional(conn).await
}

/// `None` if the index does not exist.
async fn is_valid(conn: &mut PgConnection, index: &str) -> Result<Option<bool>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass($1)");
    query.bind(index).persistent(false).fetch_optional(conn).await
}
