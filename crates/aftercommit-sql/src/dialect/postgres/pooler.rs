//! Detects transaction poolers that do not support prepared statements.
//!
//! Such a pooler does not always fail visibly: it can run another client's statement that has the same name.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use aftercommit_inbox::{Fault, StoreError};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row as _};

use super::driver::with_timeout;
use super::fault;

/// Other clients may take the server connection first, so one round is not enough.
const ROUNDS: usize = 5;

/// Checks that a prepared statement stays usable. `second` prepares one, `first` occupies the server connection that a
/// pooler would have used for it, and `second` runs it again. After an error, neither connection is reusable.
pub(super) async fn check_prepared_statements(
    first: &mut PgConnection,
    second: &mut PgConnection,
) -> Result<(), StoreError> {
    // Differs from the statements that earlier checks have left on the pooler's server connections.
    let nonce = RandomState::new().hash_one(()).cast_signed();
    let probes = async {
        let mut is_own = probe(second, nonce).await?;
        for _ in 0..ROUNDS {
            sqlx::raw_sql("BEGIN").execute(&mut *first).await?;
            // Outside a transaction, sqlx would prepare a missing statement again and hide the error.
            sqlx::raw_sql("BEGIN").execute(&mut *second).await?;
            is_own &= probe(second, nonce).await?;
            sqlx::raw_sql("ROLLBACK").execute(&mut *second).await?;
            sqlx::raw_sql("ROLLBACK").execute(&mut *first).await?;
        }
        Ok(is_own)
    };
    let unavailable =
        |what: &str| StoreError::new(Fault::Unavailable, format!("{what}; {}", fault::POOLER_FIX));
    match with_timeout(Duration::from_secs(10), probes).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(unavailable("the connection pooler ran another client's prepared statement")),
        Err(source @ sqlx::Error::Io(_)) => {
            let what = "a query timed out while another connection was in a transaction; \
                check that the connection pooler has enough server connections (default_pool_size)";
            Err(unavailable(what).with_source(source))
        }
        Err(source) => Err(fault::error(fault::of_statement(&source), "preparing a statement", source)),
    }
}

/// Whether the statement that ran is this one.
async fn probe(conn: &mut PgConnection, nonce: i64) -> Result<bool, sqlx::Error> {
    let row = sqlx::query(AssertSqlSafe(format!("SELECT ({nonce})::bigint")))
        .persistent(true)
        .fetch_optional(conn)
        .await?;
    Ok(row.is_some_and(|row| row.try_get(0).is_ok_and(|found: i64| found == nonce)))
}
