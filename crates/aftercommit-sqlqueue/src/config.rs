//! The queue file's location and settings.

mod url;

use std::path::{Path, PathBuf};
use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::between;
use aftercommit_queue::Settings;

/// Settings of a queue in an SQLite file.
#[derive(Clone, Debug)]
pub struct Config {
    pub(crate) path: PathBuf,
    pub(crate) busy_timeout: Duration,
    pub(crate) settings: Settings,
}

impl Config {
    /// Creates the default settings for a file.
    ///
    /// # Errors
    /// [`ConfigError`] if the path is empty or `:memory:`.
    pub fn at(path: impl Into<PathBuf>) -> Result<Self, ConfigError> {
        const WHAT: &str = "the queue file's path";
        let path = path.into();
        if path.as_os_str().is_empty() {
            return Err(ConfigError::Empty { what: WHAT });
        }
        if path.as_os_str() == ":memory:" {
            let reason = "an in-memory queue does not survive a restart; specify a file".to_owned();
            return Err(ConfigError::Invalid { what: WHAT, reason });
        }
        Ok(Self { path, busy_timeout: Duration::from_secs(5), settings: Settings::default() })
    }

    /// Returns the path of the queue file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the visibility timeout (default 30 s), after which a crashed process's messages are redelivered. A running
    /// source renews its leases every third of this time, however long a handler takes.
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 day.
    pub fn with_visibility(mut self, visibility: Duration) -> Result<Self, ConfigError> {
        self.settings.set_visibility(visibility)?;
        Ok(self)
    }

    /// Sets how long a write waits for another process's write lock (default 5 s). Within a process, the first
    /// configuration that opens a file determines the value.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 min.
    pub fn with_busy_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.busy_timeout = between(timeout, "the busy timeout in milliseconds", 1, 60_000)?;
        Ok(self)
    }

    /// Sets how long a publish waits for its commit before it fails as `Unknown` (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 h.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.settings.set_publish_deadline(deadline)?;
        Ok(self)
    }

    /// Sets the maximum message size in bytes, including headers (default 4 MiB).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 512 MiB.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        self.settings.set_max_message_size(bytes)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests;
