//! Runs the store's own statements in a separate transaction, on an idle session.

use aftercommit_core::StoreError;
use sqlx::SqlSafeStr;
use sqlx::query::Query;
use sqlx::sqlite::{Sqlite, SqliteArguments, SqliteConnection, SqliteRow, SqliteTransactionManager};
use sqlx_core::transaction::TransactionManager;

use super::fault;
use super::hooks::Hooks;
use super::session::SqliteSession;
use super::statements::BEGIN;
use crate::session::{Phase, roll_back_to};

/// Runs one statement and commits it.
pub(super) async fn run(
    session: &mut SqliteSession,
    call: &'static str,
    query: Query<'_, Sqlite, SqliteArguments>,
) -> Result<Vec<SqliteRow>, StoreError> {
    run_all(session, call, vec![query]).await
}

/// Runs statements in one transaction, and returns all their rows.
pub(super) async fn run_all(
    session: &mut SqliteSession,
    call: &'static str,
    queries: Vec<Query<'_, Sqlite, SqliteArguments>>,
) -> Result<Vec<SqliteRow>, StoreError> {
    session.phase.expect(&[Phase::Idle], call)?;
    session.lock_for_write().await;
    session.expect_same_file(call)?;
    let hooks = session.hooks.clone();
    let response = committed(session.conn(), &hooks, queries).await;
    hooks.disarm();
    let result = session.finish_call(call, response, fault::of_own, Phase::Idle);
    if session.phase == Phase::Failed {
        // Roll back, so that the session stays usable.
        session.phase = Phase::InCall;
        let response = roll_back_to::<Sqlite>(session.conn(), 0).await;
        session.finish_call(call, response, fault::of_statement, Phase::Idle)?;
    }
    result
}

async fn committed(
    conn: &mut SqliteConnection,
    hooks: &Hooks,
    queries: Vec<Query<'_, Sqlite, SqliteArguments>>,
) -> Result<Vec<SqliteRow>, sqlx::Error> {
    SqliteTransactionManager::begin(conn, Some(BEGIN.into_sql_str())).await?;
    let mut rows = Vec::new();
    for query in queries {
        rows.extend(query.fetch_all(&mut *conn).await?);
    }
    hooks.arm();
    SqliteTransactionManager::commit(conn).await?;
    Ok(rows)
}
