//! Producer settings.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::{Compression, Config};

impl Config {
    /// Sets how long a publish waits for the broker's acknowledgement before it fails as `Unknown` (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 h.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets the maximum size in bytes of key, headers and body (default 1,048,588, Kafka's default
    /// `message.max.bytes`).
    ///
    /// Larger messages are rejected before sending; the broker enforces any lower topic limit. Retries and dead letters
    /// are limited only by their topic's `max.message.bytes`.
    ///
    /// # Errors
    /// [`ConfigError`] below 1,000 or above 1,000,000,000.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the maximum message size in bytes";
        const LEAST: usize = 1000;
        self.max_message_size = match most(bytes, WHAT, 1_000_000_000)? {
            found if found < LEAST => {
                let because = "the client library";
                return Err(ConfigError::TooSmall { what: WHAT, found, least: LEAST, because });
            }
            bytes => bytes,
        };
        Ok(self)
    }

    /// Sets the compression codec for published records (default none).
    #[must_use]
    pub const fn with_compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }
}
