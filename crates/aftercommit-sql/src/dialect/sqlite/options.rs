use std::path::Path;
use std::time::Duration;

use aftercommit_core::ConfigError;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};

use super::check::UNSAFE_NAMES;
use crate::durability::Accepted;
use crate::names::{Name, Tables};

/// Options for an [`SqliteInbox`](crate::SqliteInbox).
///
/// SQLite has no statement or idle transaction timeout: a frozen process that holds the write lock blocks all other
/// writers until it is killed.
#[derive(Clone, Debug)]
pub struct SqliteInboxOptions {
    pub(super) prefix: Name,
    pub(super) busy_timeout: Duration,
    pub(super) accepted: Accepted,
}

/// Options for an [`SqliteOutbox`](crate::SqliteOutbox). An inbox and an outbox with the same prefix share their tables.
pub type SqliteOutboxOptions = SqliteInboxOptions;

impl Default for SqliteInboxOptions {
    /// No prefix, and a busy timeout of 5 seconds.
    fn default() -> Self {
        Self { prefix: Name::default(), busy_timeout: Duration::from_secs(5), accepted: Accepted::default() }
    }
}

impl SqliteInboxOptions {
    /// Sets a prefix for all table names.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is empty or an ASCII identifier of at most 42 bytes.
    pub fn table_prefix(mut self, prefix: impl Into<String>) -> Result<Self, ConfigError> {
        self.prefix = Name::prefix(prefix)?;
        Ok(self)
    }

    /// Sets how long a transaction waits for another process's write lock before it is retried.
    ///
    /// A pool that you supply keeps its own setting for that. On any pool, it also limits how long
    /// [`begin`](crate::SqliteInbox::begin) waits for this process's writers. Consumers and relays wait for those without a timeout.
    #[must_use]
    pub const fn busy_timeout(mut self, timeout: Duration) -> Self {
        self.busy_timeout = timeout;
        self
    }

    /// Logs a warning instead of failing when commits are not durable.
    ///
    /// **Messages can be lost**: a power failure can undo a commit after its message was acknowledged.
    #[must_use]
    pub const fn allow_unsafe_commit(mut self, allow: bool) -> Self {
        self.accepted.all = allow;
        self
    }

    /// Like [`allow_unsafe_commit`](Self::allow_unsafe_commit), for one setting. The others are still checked. Call it once for each.
    ///
    /// The names are `in_memory`, `journal_mode` and `synchronous`.
    ///
    /// # Errors
    /// [`ConfigError`] for any other name.
    pub fn allow_unsafe_setting(mut self, name: &str) -> Result<Self, ConfigError> {
        self.accepted.add(name, &UNSAFE_NAMES)?;
        Ok(self)
    }

    pub(super) fn tables(&self) -> Tables {
        Tables::new(None, &self.prefix)
    }

    /// WAL mode, synced at every commit.
    pub(super) fn connect(&self, path: &Path) -> SqliteConnectOptions {
        self.connect_existing(path)
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Full)
    }

    /// `EXTRA` is durable in whichever journal mode the file has. `fullfsync` also flushes the drive's cache on Apple
    /// platforms.
    pub(super) fn connect_existing(&self, path: &Path) -> SqliteConnectOptions {
        SqliteConnectOptions::new()
            .filename(path)
            .busy_timeout(self.busy_timeout)
            .synchronous(SqliteSynchronous::Extra)
            .pragma("fullfsync", "1")
    }
}
