//! Transaction control that keeps sqlx's nesting depth right, so that a handler's `begin()` creates a savepoint.

use sqlx::postgres::{PgConnection, PgTransactionManager, Postgres};
use sqlx::{AssertSqlSafe, Executor as _, SqlStr};
use sqlx_core::transaction::TransactionManager;

use crate::session::roll_back_to;
pub(crate) use crate::timeout::with_timeout;

/// sqlx does not notice a COMMIT that is sent with the proof. Its depth then stays at one and is reused here.
pub(super) async fn begin(conn: &mut PgConnection, sql: SqlStr) -> Result<(), sqlx::Error> {
    if PgTransactionManager::get_transaction_depth(conn) == 0 {
        PgTransactionManager::begin(conn, Some(sql)).await
    } else {
        sqlx::raw_sql(sql).execute(conn).await.map(drop)
    }
}

/// [`begin`] and a statement, whose number of affected rows it returns. They share a round trip unless sqlx must count the
/// transaction.
pub(super) async fn begin_and_execute(
    conn: &mut PgConnection,
    begin_sql: SqlStr,
    statement: String,
) -> Result<u64, sqlx::Error> {
    let sql = if PgTransactionManager::get_transaction_depth(conn) == 0 {
        begin(conn, begin_sql).await?;
        statement
    } else {
        [begin_sql.as_str(), "; ", &statement].concat()
    };
    Ok(conn.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await?.rows_affected())
}

/// Rolls back the whole transaction, including open savepoints.
pub(super) async fn roll_back(conn: &mut PgConnection) -> Result<(), sqlx::Error> {
    if PgTransactionManager::get_transaction_depth(conn) == 0 {
        // A handler ended the transaction through sqlx and may have begun another.
        return sqlx::raw_sql("ROLLBACK").execute(conn).await.map(drop);
    }
    roll_back_to::<Postgres>(conn, 0).await
}
