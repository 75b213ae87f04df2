use std::time::Duration;

use aftercommit_core::ConfigError;

use super::settings::UNSAFE_NAMES;
use crate::durability::Accepted;
use crate::names::Name;
use crate::timeout::checked;
use crate::url::server::MIN_POOL_SIZE;

/// Options for a [`MySqlInbox`](crate::MySqlInbox).
///
/// Timeouts are set for each transaction and restored after it, so they do not affect other users of the pool.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MySqlInboxOptions {
    pub(super) schema: Option<Name>,
    pub(super) prefix: Name,
    pub(super) statement_timeout: Duration,
    pub(super) lock_timeout: Duration,
    pub(super) idle_timeout: Duration,
    pub(super) accepted: Accepted,
    pub(super) is_plain: bool,
    pub(super) handlers_may_commit: bool,
    pub(super) pool_size: Option<u32>,
    has_implied_time_zone: bool,
}

/// Options for a [`MySqlOutbox`](crate::MySqlOutbox). An inbox and an outbox with the same schema and prefix share their tables.
pub type MySqlOutboxOptions = MySqlInboxOptions;

impl Default for MySqlInboxOptions {
    /// No schema or prefix; plain transactions; timeouts of 30 seconds for statements, 10 for locks and 60 for idle transactions.
    fn default() -> Self {
        Self {
            schema: None,
            prefix: Name::default(),
            statement_timeout: Duration::from_secs(30),
            lock_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            accepted: Accepted::default(),
            is_plain: true,
            handlers_may_commit: true,
            pool_size: None,
            has_implied_time_zone: false,
        }
    }
}

impl crate::MySqlInbox {
    /// For the CLI: what [`MySqlInboxOptions::implied_time_zone`] has recorded.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_implied_time_zone(&self) -> bool {
        self.0.options.has_implied_time_zone
    }
}

impl MySqlInboxOptions {
    /// Sets the database that holds the tables. The default is that of the URL or the pool's connect options.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is an ASCII identifier of at most 63 bytes.
    pub fn schema(self, schema: impl Into<String>) -> Result<Self, ConfigError> {
        Ok(Self { schema: Some(Name::schema(schema)?), ..self })
    }

    /// Sets a prefix for all table names.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is empty or an ASCII identifier of at most 42 bytes.
    pub fn table_prefix(self, prefix: impl Into<String>) -> Result<Self, ConfigError> {
        Ok(Self { prefix: Name::prefix(prefix)?, ..self })
    }

    /// Sets the timeout for each statement, including those of handlers. MySQL, unlike MariaDB, applies it only to SELECT.
    ///
    /// # Errors
    /// [`ConfigError`] if it is below one millisecond or above `i32::MAX` milliseconds (24 days).
    pub fn statement_timeout(self, timeout: Duration) -> Result<Self, ConfigError> {
        Ok(Self { statement_timeout: checked("statement_timeout", timeout)?, ..self })
    }

    /// Sets how long a statement may wait for a lock. It is rounded up to whole seconds. A consumer's claim always has one second.
    ///
    /// # Errors
    /// As for [`statement_timeout`](Self::statement_timeout).
    pub fn lock_timeout(self, timeout: Duration) -> Result<Self, ConfigError> {
        Ok(Self { lock_timeout: checked("lock_timeout", timeout)?, ..self })
    }

    /// Sets how long a transaction may be idle before the server closes its connection. It is rounded up to whole seconds.
    ///
    /// This frees the claims of a frozen consumer. It must exceed the time that a handler spends between statements.
    ///
    /// # Errors
    /// As for [`statement_timeout`](Self::statement_timeout).
    pub fn idle_in_transaction_timeout(self, timeout: Duration) -> Result<Self, ConfigError> {
        Ok(Self { idle_timeout: checked("idle_in_transaction_timeout", timeout)?, ..self })
    }

    /// Logs a warning instead of failing when the server's commits are not durable.
    ///
    /// **Messages can be lost**: a crash can undo a commit after its message was acknowledged. Use it for tests, or
    /// where the storage makes the setting safe.
    #[must_use]
    pub fn allow_unsafe_commit(mut self, allow: bool) -> Self {
        self.accepted.all = allow;
        self
    }

    /// Like [`allow_unsafe_commit`](Self::allow_unsafe_commit), for one setting. The others are still checked. Call it once for each.
    ///
    /// The names are `innodb_flush_log_at_trx_commit`, `sync_binlog`, `innodb_flush_method`, `innodb_doublewrite`,
    /// `innodb_redo_log_enabled`, `sql_log_bin`, `wsrep_on`, `group_replication_single_primary_mode` and `non_transactional_tables`.
    ///
    /// # Errors
    /// [`ConfigError`] for any other name.
    pub fn allow_unsafe_setting(mut self, name: &str) -> Result<Self, ConfigError> {
        self.accepted.add(name, &UNSAFE_NAMES)?;
        Ok(self)
    }

    /// Sets whether handlers run in plain transactions, as by default. With `false`, they run in one-phase XA transactions.
    ///
    /// XA statements in the binary log stop some change data capture tools, and MySQL does not support them with replication filters.
    /// In exchange, XA lets the server refuse a handler's COMMIT and every statement that commits implicitly, such as DDL. In a plain
    /// transaction, such a statement commits the handler's earlier writes, and its message is dead-lettered as partly applied.
    ///
    /// Instances of one consumer may differ in this option.
    #[must_use]
    pub fn plain_transactions(self, plain: bool) -> Self {
        Self { is_plain: plain, ..self }
    }

    /// For the `consume` command, which has checked that no statement can commit. A plain transaction then writes each inbox record once
    /// instead of twice, and needs no round trip between two handlers. A handler that did commit would leave an inbox record.
    #[doc(hidden)]
    #[must_use]
    pub fn handlers_never_commit(self) -> Self {
        Self { handlers_may_commit: false, ..self }
    }

    /// Sets the maximum number of connections in the pool that [`MySqlInbox::connect_with`](crate::MySqlInbox::connect_with)
    /// opens. The default is ten. A consumer needs one per lane plus two.
    ///
    /// `connection_limit` in the URL takes precedence. Like it, a value below five is raised to five, which a store needs.
    ///
    /// # Errors
    /// [`ConfigError`] if it is zero.
    pub fn pool_size(self, connections: u32) -> Result<Self, ConfigError> {
        if connections == 0 {
            return Err(ConfigError::Zero { what: "pool_size" });
        }
        Ok(Self { pool_size: Some(connections.max(MIN_POOL_SIZE)), ..self })
    }

    /// For the CLI: records that the sessions are in a zone other than UTC, which the URL does not name.
    #[doc(hidden)]
    #[must_use]
    pub fn implied_time_zone(self, is_implied: bool) -> Self {
        Self { has_implied_time_zone: is_implied, ..self }
    }

    /// The client-side timeout, for when the server's own timeout error cannot arrive, as in a network partition.
    pub(super) fn response_timeout(&self) -> Duration {
        self.statement_timeout.max(self.lock_timeout).saturating_add(Duration::from_secs(5))
    }
}
