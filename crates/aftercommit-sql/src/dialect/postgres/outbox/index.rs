//! The index that keeps events without a sequence in insertion order.
//!
//! It leaves the schema version unchanged. Without it, a claim treats those events as unordered.

use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection as _};

use crate::names::Tables;

pub(in super::super) const CREATE: &str =
    include_str!("../../../../migrations/postgres/additive/outbox_unsequenced.sql");

/// Building the index blocks producers while it reads the table. Up to this size, that takes about a second.
const MAX_TABLE_BYTES: i64 = 256 << 20;

/// Creates the index, unless that would block producers for long or this role may not. `conn` is in a transaction.
pub(in super::super) async fn add(conn: &mut PgConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    if is_valid(conn, tables).await?.is_some() {
        return Ok(());
    }
    let mut savepoint = conn.begin().await?;
    match create_if_small(&mut savepoint, tables).await {
        Ok(()) => savepoint.commit().await,
        Err(sqlx::Error::Database(error)) => {
            tracing::info!(%error, "failed to create an optional index of the outbox");
            savepoint.rollback().await
        }
        Err(error) => Err(error),
    }
}

async fn create_if_small(conn: &mut PgConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    // Producers would queue behind a waiting lock request.
    sqlx::raw_sql("SET LOCAL lock_timeout = '1s'").execute(&mut *conn).await?;
    let size = sqlx::query_scalar("SELECT pg_relation_size($1::regclass)").bind(&tables.events);
    let size: i64 = size.persistent(false).fetch_one(&mut *conn).await?;
    if size <= MAX_TABLE_BYTES {
        sqlx::raw_sql(AssertSqlSafe(tables.fill(CREATE))).execute(conn).await?;
    }
    Ok(())
}

/// Logs the statement that creates the index without blocking producers, if it is needed.
pub(in super::super) async fn check(conn: &mut PgConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    let fix = match is_valid(conn, tables).await? {
        Some(true) => return Ok(()),
        Some(false) => {
            format!("unless it is being built, run: REINDEX INDEX CONCURRENTLY {}", tables.unsequenced)
        }
        None => {
            let lines = CREATE.lines().filter(|line| !line.starts_with("--")).map(str::trim);
            let create = Vec::from_iter(lines).join(" ").replacen("INDEX", "INDEX CONCURRENTLY", 1);
            format!(
                "migrate() creates it for a small table; otherwise run as the table's owner: {}",
                tables.fill(&create)
            )
        }
    };
    tracing::warn!(
        target: "aftercommit_sql::index",
        "outbox events without a sequence may be published out of their aggregate's order, because an index is missing; {fix}"
    );
    Ok(())
}

/// `None` if the index does not exist.
async fn is_valid(conn: &mut PgConnection, tables: &Tables) -> Result<Option<bool>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass($1)");
    query.bind(&tables.unsequenced).persistent(false).fetch_optional(conn).await
}
