//! Detects transaction poolers that do not support prepared statements.
//!
//! Such a pooler does not always fail visibly: it can run another client's statement that has the same name.

use std::time::Duration;

use aftercommit_inbox::{Fault, StoreError};
use sqlx::postgres::PgConnection;

use super::driver::with_timeout;
use super::fault;

/// Checks that a prepared statement stays usable. `second` prepares one, `first` occupies the server connection that a
/// pooler would have used for it, and `second` runs it again. After an error, neither connection is reusable.
pub(super) async fn check_prepared_statements(
    first: &mut PgConnection,
    second: &mut PgConnection,
) -> Result<(), StoreError> {
    let probes = async {
        probe(second).await?;
        sqlx::raw_sql("BEGIN").execute(&mut *first).await?;
        probe(second).await?;
        sqlx::raw_sql("ROLLBACK").execute(first).await.map(drop)
    };
    with_timeout(Duration::from_secs(10), probes).await.map_err(|source| match source {
        sqlx::Error::Io(_) => {
            let what = "a query timed out while another connection was in a transaction; \
             check that the connection pooler has enough server connections (default_pool_size)";
            StoreError::new(Fault::Unavailable, what).with_source(source)
        }
        source => fault::error(fault::of_statement(&source), "preparing a statement", source),
    })
}

async fn probe(conn: &mut PgConnection) -> Result<(), sqlx::Error> {
    sqlx::query("SELECT 1").persistent(true).execute(conn).await.map(drop)
}
