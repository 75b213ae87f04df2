//! Runs the store's own statements in a separate transaction, on an idle session.

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::{PgArguments, PgConnection, PgRow, PgTransactionManager, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, FromRow, SqlStr};
use sqlx_core::transaction::TransactionManager;

use super::driver::{self, roll_back, with_timeout};
use super::fault;
use super::session::PgSession;
use crate::executor::Row;
use crate::session::Phase;

/// Runs one statement and commits it.
pub(super) async fn run(
    session: &mut PgSession,
    call: &'static str,
    begin: SqlStr,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<Vec<PgRow>, StoreError> {
    session.phase.expect(&[Phase::Idle], call)?;
    let response = with_timeout(session.start_call(), committed(session.conn(), begin, query)).await;
    finish(session, call, response).await
}

/// Runs statements without parameters and commits them, in one round trip. A client that freezes then holds no lock.
pub(super) async fn script(
    session: &mut PgSession,
    call: &'static str,
    statements: &str,
) -> Result<Vec<PgRow>, StoreError> {
    session.phase.expect(&[Phase::Idle], call)?;
    let sql = format!("{}; {statements}; COMMIT", session.installed.sql.begin_durable.as_str());
    let response =
        with_timeout(session.start_call(), sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(session.conn())).await;
    finish(session, call, response).await
}

/// Decodes rows that a statement of the store returned.
pub(super) fn decode<T: for<'r> FromRow<'r, PgRow>>(
    call: &'static str,
    rows: &[PgRow],
) -> Result<Vec<T>, StoreError> {
    let decoded: Result<_, _> = rows.iter().map(T::from_row).collect();
    decoded.map_err(|source| fault::error(Fault::Schema, call, source))
}

/// The same for a statement that always returns one row.
pub(super) fn decode_one<T: for<'r> FromRow<'r, PgRow>>(
    call: &'static str,
    rows: &[PgRow],
) -> Result<T, StoreError> {
    decode(call, rows)?.pop().ok_or_else(|| fault::error(Fault::Schema, call, sqlx::Error::RowNotFound))
}

pub(super) fn decode_rows(call: &'static str, rows: Vec<PgRow>) -> Result<Vec<Row>, StoreError> {
    Row::decode_all(rows).map_err(|source| fault::error(Fault::Schema, call, source))
}

async fn finish(
    session: &mut PgSession,
    call: &'static str,
    response: Result<Vec<PgRow>, sqlx::Error>,
) -> Result<Vec<PgRow>, StoreError> {
    let result = session.finish_call(call, response, fault::of_statement, Phase::Idle);
    if session.phase == Phase::Failed {
        // Roll back, so that the session stays usable.
        let response = with_timeout(session.start_call(), roll_back(session.conn())).await;
        session.finish_call(call, response, fault::of_statement, Phase::Idle)?;
    }
    result
}

async fn committed(
    conn: &mut PgConnection,
    begin: SqlStr,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<Vec<PgRow>, sqlx::Error> {
    driver::begin(conn, begin).await?;
    let rows = query.fetch_all(&mut *conn).await?;
    PgTransactionManager::commit(conn).await?;
    Ok(rows)
}
