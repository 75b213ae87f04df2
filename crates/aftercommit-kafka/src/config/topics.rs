//! Settings of topics that are declared and checked.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::Config;

impl Config {
    /// Declares topics with this many partitions (default: the broker's `num.partitions`). A topic that is there with
    /// another number is an error. Dead letters always have one.
    ///
    /// # Errors
    /// [`ConfigError`] for 0, and above 100,000.
    pub fn with_partitions(mut self, partitions: u32) -> Result<Self, ConfigError> {
        self.partitions = Some(count(partitions, "the partitions of a topic", 100_000)?);
        Ok(self)
    }

    /// Declares topics with this many copies of each partition. By default the source topic gets the broker's
    /// `default.replication.factor`, and retry and dead-letter topics inherit the factor of a replicated source topic.
    ///
    /// # Errors
    /// [`ConfigError`] for 0, and above 32,767.
    pub fn with_replication(mut self, replicas: u32) -> Result<Self, ConfigError> {
        self.replication = Some(count(replicas, "the replication of a topic", 32_767)?);
        Ok(self)
    }

    /// Sets for how long the inbox remembers ids (default 7 days): a topic that keeps messages longer is warned of, since
    /// one that is read anew from its beginning would be handled again.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_dedup_window(mut self, window: Duration) -> Result<Self, ConfigError> {
        self.dedup_window = between(window, "the deduplication window in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }
}

fn count(number: u32, what: &'static str, limit: usize) -> Result<i32, ConfigError> {
    let found = usize::try_from(number).unwrap_or(usize::MAX);
    most(found, what, limit)?;
    i32::try_from(number).map_err(|_| ConfigError::TooLarge { what, found, most: limit })
}
