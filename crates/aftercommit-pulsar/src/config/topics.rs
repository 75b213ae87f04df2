//! Settings for declaring, resolving and checking topics.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{at_most, between};

use super::{Config, url};

impl Config {
    /// Sets the REST API's base URL (default: the first host with `http` and port 8080, or `https` and 8443 with TLS).
    ///
    /// Topics and subscriptions are looked up there, because Pulsar's binary protocol would create missing ones.
    ///
    /// # Errors
    /// Fails unless the URL is `http://` or `https://` and has no user, query or fragment.
    pub fn with_admin(mut self, url: &str) -> Result<Self, ConfigError> {
        self.admin = Some(url::admin(url)?);
        Ok(self)
    }

    /// Declares source topics with this many partitions (default: not partitioned).
    ///
    /// Declaring fails if the topic exists with a different number. Retry and dead-letter topics are never partitioned.
    ///
    /// # Errors
    /// Fails for 0 and above 10,000.
    pub fn with_partitions(mut self, partitions: u32) -> Result<Self, ConfigError> {
        let found = usize::try_from(partitions).unwrap_or(usize::MAX);
        at_most(found, "the number of partitions", 10_000)?;
        self.partitions = Some(partitions);
        Ok(self)
    }

    /// Sets how often partition counts are refreshed (default 30 s). A new partition is used within this time.
    ///
    /// # Errors
    /// Fails below 10 ms and above 1 h.
    pub fn with_partitions_refresh(mut self, refresh: Duration) -> Result<Self, ConfigError> {
        self.partitions_refresh = between(refresh, "the partitions refresh in milliseconds", 10, 3_600_000)?;
        Ok(self)
    }

    /// Sets how long the inbox is assumed to remember message ids if it has no retention (default 7 days).
    ///
    /// The startup check warns about a topic that retains acknowledged messages for longer, because rereading it would
    /// handle them again.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_dedup_window(mut self, window: Duration) -> Result<Self, ConfigError> {
        self.dedup_window = between(window, "the deduplication window in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }
}
