//! Detects transaction poolers, and those of them that do not support prepared statements.
//!
//! The latter do not always fail visibly: they can run another client's statement that has the same name.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, Connection as _, Row as _};

use super::driver::with_timeout;
use super::fault;

/// Other clients may take the server connection first, so one round is not enough.
const ROUNDS: usize = 5;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How many of the parameters that sqlx sends the server process has received in its startup packet.
const RECEIVED: &str = "SELECT count(*) FROM pg_settings \
    WHERE name IN ('DateStyle', 'client_encoding', 'extra_float_digits') AND source = 'client'";

const STARTUP_NAME: &str =
    "SELECT setting FROM pg_settings WHERE name = 'application_name' AND source = 'client'";

/// Whether the connection has a server process to itself. A transaction pooler opens server connections with its own startup packet,
/// and applies its clients' parameters with SET.
pub(crate) async fn is_dedicated(
    conn: &mut PgConnection,
    server: &PgConnectOptions,
) -> Result<bool, sqlx::Error> {
    match sqlx::raw_sql(RECEIVED).fetch_one(conn).await?.try_get::<i64, _>(0)? {
        0 => Ok(false),
        3 => Ok(true),
        // A pooler may send some of them itself, and a proxy such as Neon's drops some. Assuming a pooler is always safe.
        _ => Ok(with_timeout(PROBE_TIMEOUT, forwards_startup(server)).await.unwrap_or(false)),
    }
}

/// Whether a new connection's server process was started with a name that only this client knows.
async fn forwards_startup(server: &PgConnectOptions) -> Result<bool, sqlx::Error> {
    let name = format!("aftercommit-{:x}", RandomState::new().hash_one(()));
    let mut conn = PgConnection::connect_with(&server.clone().application_name(&name)).await?;
    let rows = sqlx::raw_sql(STARTUP_NAME).fetch_all(&mut conn).await?;
    conn.close().await?;
    Ok(rows.iter().any(|row| row.try_get(0).is_ok_and(|found: &str| found == name)))
}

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
        Err(source) => Err(fault::statement_error("preparing a statement", source)),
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
