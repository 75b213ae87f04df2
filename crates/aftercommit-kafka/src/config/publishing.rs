//! Settings of publishers.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::{Compression, Config};

impl Config {
    /// Sets by when a publish must be answered (default 10 s); after it the answer is `Unknown`.
    ///
    /// # Errors
    /// [`ConfigError`] for 0, and above an hour.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets how many bytes of key, headers and body are sent at most (default 1,048,588, the brokers' own default of
    /// `message.max.bytes`). What is larger is refused before it is sent; topics may have a lower limit, which the broker
    /// sees to. Retries and dead letters are exempt: only their topic's `max.message.bytes` limits them.
    ///
    /// # Errors
    /// [`ConfigError`] below 1,000, and above 1,000,000,000.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the largest message in bytes";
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

    /// Sets how what is published is compressed (default not at all).
    #[must_use]
    pub const fn with_compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }
}
