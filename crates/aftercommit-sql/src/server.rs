//! What the stores on a database server share.

use std::time::Instant;

use aftercommit_core::{Fault, StoreError};
use sqlx::{Database, Pool};

/// Leaves two of the pool's connections to the store's own statements.
pub(crate) fn max_sessions(pool: &Pool<impl Database>) -> usize {
    let connections = usize::try_from(pool.options().get_max_connections()).unwrap_or(usize::MAX);
    connections.saturating_sub(2).max(1)
}

/// sqlx does not expose a connection's age, so a session lasts only a small part of the pool's maximum lifetime.
pub(crate) fn session_expiry(pool: &Pool<impl Database>) -> Option<Instant> {
    Instant::now().checked_add(pool.options().get_max_lifetime()? / 10)
}

/// The error of a failed acquisition. A pool also times out if the server was unavailable meanwhile, so only a full one is blamed.
pub(crate) fn not_acquired(pool: &Pool<impl Database>, source: sqlx::Error) -> StoreError {
    let is_full = pool.size() >= pool.options().get_max_connections();
    let what = match source {
        sqlx::Error::PoolTimedOut if is_full => {
            "the connection pool is exhausted; enlarge it, or hold its connections for less time"
        }
        _ => "failed to acquire a database connection",
    };
    StoreError::new(Fault::Unavailable, what).with_source(source)
}

/// rustls reports its errors with this kind, which no socket does.
pub(crate) fn is_failed_handshake(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData)
}
