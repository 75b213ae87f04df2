use std::time::Duration;

use aftercommit_core::ConfigError;

use super::check::UNSAFE_NAMES;
use crate::durability::Accepted;
use crate::names::Name;
use crate::timeout::checked;
use crate::url::server::MIN_POOL_SIZE;

/// Options for a [`PgInbox`](crate::PgInbox).
///
/// Timeouts are set per transaction, so they work behind a transaction pooler and do not affect other users of the
/// pool.
#[derive(Clone, Debug)]
pub struct PgInboxOptions {
    pub(crate) schema: Option<Name>,
    pub(super) prefix: Name,
    pub(crate) statement_timeout: Duration,
    pub(super) lock_timeout: Duration,
    pub(super) idle_timeout: Duration,
    pub(super) accepted: Accepted,
    pub(crate) named_statements: bool,
    pub(super) pool_size: Option<u32>,
    pub(super) server_time_settings: bool,
}

/// Options for a [`PgOutbox`](crate::PgOutbox). An inbox and an outbox with the same schema and prefix share their tables.
pub type PgOutboxOptions = PgInboxOptions;

impl Default for PgInboxOptions {
    /// No schema or prefix; timeouts of 30 seconds for statements, 10 for locks and 60 for idle transactions.
    fn default() -> Self {
        Self {
            schema: None,
            prefix: Name::default(),
            statement_timeout: Duration::from_secs(30),
            lock_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            accepted: Accepted::default(),
            named_statements: true,
            pool_size: None,
            server_time_settings: false,
        }
    }
}

impl PgInboxOptions {
    /// Sets the schema of the tables. For the default, see [`PgInbox::schema`](crate::PgInbox::schema).
    ///
    /// # Errors
    /// [`ConfigError`] unless it is an ASCII identifier of at most 63 bytes.
    pub fn schema(mut self, schema: impl Into<String>) -> Result<Self, ConfigError> {
        self.schema = Some(Name::schema(schema)?);
        Ok(self)
    }

    /// Sets a prefix for all table names.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is empty or an ASCII identifier of at most 42 bytes.
    pub fn table_prefix(mut self, prefix: impl Into<String>) -> Result<Self, ConfigError> {
        self.prefix = Name::prefix(prefix)?;
        Ok(self)
    }

    /// Sets the timeout for each statement, including those of handlers.
    ///
    /// # Errors
    /// [`ConfigError`] if it is below one millisecond or above `i32::MAX` milliseconds (24 days).
    pub fn statement_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.statement_timeout = checked("statement_timeout", timeout)?;
        Ok(self)
    }

    /// Sets how long a statement may wait for a lock. A consumer's claim waits at most 100 ms.
    ///
    /// # Errors
    /// As for [`statement_timeout`](Self::statement_timeout).
    pub fn lock_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.lock_timeout = checked("lock_timeout", timeout)?;
        Ok(self)
    }

    /// Sets how long a transaction may be idle before the server aborts it.
    ///
    /// This frees the claims of a frozen consumer. It must exceed the time that a handler spends between statements.
    ///
    /// # Errors
    /// As for [`statement_timeout`](Self::statement_timeout).
    pub fn idle_in_transaction_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.idle_timeout = checked("idle_in_transaction_session_timeout", timeout)?;
        Ok(self)
    }

    /// Logs a warning instead of failing when the server's commits are not durable.
    ///
    /// **Messages can be lost**: a crash can undo a commit after its message was acknowledged. Use it for tests, or
    /// where the file system makes the setting safe.
    #[must_use]
    pub const fn allow_unsafe_commit(mut self, allow: bool) -> Self {
        self.accepted.all = allow;
        self
    }

    /// Like [`allow_unsafe_commit`](Self::allow_unsafe_commit), for one setting. The others are still checked. Call it once for each.
    ///
    /// The names are `fsync`, `full_page_writes`, `synchronous_commit` and `unlogged_tables`.
    ///
    /// # Errors
    /// [`ConfigError`] for any other name.
    pub fn allow_unsafe_setting(mut self, name: &str) -> Result<Self, ConfigError> {
        self.accepted.add(name, &UNSAFE_NAMES)?;
        Ok(self)
    }

    /// Sets whether statements are prepared once per connection. The default is `true`.
    ///
    /// Use `false` behind a transaction pooler that does not support named statements (PgBouncer before 1.21, or with
    /// `max_prepared_statements = 0`). `pgbouncer=true` in the URL does the same. Each statement then costs an extra round
    /// trip. On a pool that you open, also set its `statement_cache_capacity` to 0, for the handlers' statements.
    #[must_use]
    pub const fn named_statements(mut self, named: bool) -> Self {
        self.named_statements = named;
        self
    }

    /// Sets the maximum number of connections in the pool that [`PgInbox::connect_with`](crate::PgInbox::connect_with) opens.
    /// The default is ten. A consumer needs one per lane plus two.
    ///
    /// `connection_limit` in the URL takes precedence. Like it, a value below five is raised to five, which a store needs.
    /// A pool that the application opened keeps its size.
    ///
    /// # Errors
    /// [`ConfigError`] if it is zero.
    pub fn pool_size(mut self, connections: u32) -> Result<Self, ConfigError> {
        if connections == 0 {
            return Err(ConfigError::Zero { what: "pool_size" });
        }
        self.pool_size = Some(connections.max(MIN_POOL_SIZE));
        Ok(self)
    }

    /// Sets whether handlers' statements run under the `TimeZone` and `DateStyle` that psql gets with the same URL. The
    /// default is `false`, which leaves sqlx's `UTC` and `ISO, MDY` in effect.
    ///
    /// The store reads both on one extra connection: in [`connect_with`](crate::PgInbox::connect_with), or at the first use
    /// of a pool that the application opened, and again after a switch to another host. It fails if it cannot. The settings
    /// last for each transaction of a [`PgSession`](crate::dialect::postgres::PgSession); other users of the pool keep sqlx's.
    ///
    /// sqlx decodes dates and times in text format only under its own settings, so a handler must read them with `query`,
    /// not with `raw_sql`.
    #[must_use]
    pub const fn server_time_settings(mut self, enabled: bool) -> Self {
        self.server_time_settings = enabled;
        self
    }

    /// Whether a lowered `synchronous_commit` is accepted.
    pub(super) fn allows_unsynced_commit(&self) -> bool {
        self.accepted.includes("synchronous_commit")
    }

    /// The client-side timeout, for when the server's own timeout error cannot arrive, as in a network partition.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.statement_timeout.saturating_add(Duration::from_secs(5))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_and_unbounded_timeouts_are_refused() {
        let options = PgInboxOptions::default;
        options().statement_timeout(Duration::from_micros(999)).unwrap_err();
        options().lock_timeout(Duration::ZERO).unwrap_err();
        options().idle_in_transaction_timeout(Duration::MAX).unwrap_err();
    }
}
