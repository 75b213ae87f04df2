//! Settings for declaring and checking topics.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::Config;

impl Config {
    /// Sets the partition count of declared topics (default: the broker's `num.partitions`). Declaring fails if the
    /// topic exists with a different count. The dead-letter topic always has one partition.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 100,000.
    pub fn with_partitions(mut self, partitions: u32) -> Result<Self, ConfigError> {
        self.partitions = Some(count(partitions, "the partition count", 100_000)?);
        Ok(self)
    }

    /// Sets the replication factor of declared topics. By default the source topic gets the broker's
    /// `default.replication.factor`, and retry and dead-letter topics inherit the factor of a replicated source topic.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 32,767.
    pub fn with_replication(mut self, replicas: u32) -> Result<Self, ConfigError> {
        self.replication = Some(count(replicas, "the replication factor", 32_767)?);
        Ok(self)
    }

    /// Sets the deduplication window that the startup check assumes when no inbox retention is set (default 7 days).
    /// The check warns if the topic retains records longer, because an offset reset would process them again.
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
