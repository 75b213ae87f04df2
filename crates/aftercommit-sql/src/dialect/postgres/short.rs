//! One short transaction of ours, on a session at rest.

use aftercommit_core::StoreError;
use sqlx::postgres::{PgArguments, PgConnection, PgRow, PgTransactionManager, Postgres};
use sqlx::query::Query;
use sqlx_core::transaction::TransactionManager;

use super::driver::{self, roll_back, within};
use super::fault;
use super::session::PgSession;
use super::statements::Sql;
use crate::phase::Phase;

/// Runs one statement and commits it.
pub(super) async fn run(
    session: &mut PgSession,
    call: &'static str,
    begin: Sql,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<Vec<PgRow>, StoreError> {
    session.phase.expect(&[Phase::Rest], call)?;
    let limit = session.enter();
    let answer = within(limit, committed(session.conn(), begin, query)).await;
    let result = session.leave(call, answer, fault::of_statement, Phase::Rest);
    if session.phase == Phase::Failed {
        // What failed must leave the session usable.
        let answer = within(session.enter(), roll_back(session.conn())).await;
        session.leave(call, answer, fault::of_statement, Phase::Rest)?;
    }
    result
}

async fn committed(
    conn: &mut PgConnection,
    begin: Sql,
    query: Query<'_, Postgres, PgArguments>,
) -> Result<Vec<PgRow>, sqlx::Error> {
    driver::begin(conn, begin).await?;
    let rows = query.fetch_all(&mut *conn).await?;
    PgTransactionManager::commit(conn).await?;
    Ok(rows)
}
