//! What the stores on a database server share.

use std::time::Instant;

use sqlx::{Database, Pool};

/// Selects the tables to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    Inbox,
    Outbox,
    Leases,
    Retention,
    Failures,
}

/// Leaves two of the pool's connections to the store's own statements.
pub(crate) fn max_sessions(pool: &Pool<impl Database>) -> usize {
    let connections = usize::try_from(pool.options().get_max_connections()).unwrap_or(usize::MAX);
    connections.saturating_sub(2).max(1)
}

/// sqlx does not expose a connection's age, so a session lasts only a small part of the pool's maximum lifetime.
pub(crate) fn session_expiry(pool: &Pool<impl Database>) -> Option<Instant> {
    Instant::now().checked_add(pool.options().get_max_lifetime()? / 10)
}
