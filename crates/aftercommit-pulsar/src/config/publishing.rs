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

    /// Sets how many bytes a message has at most, with key and properties and 1 KiB for what brokers add (default
    /// 5,242,880, the brokers' own default of `maxMessageSize`). What is larger is refused before it is sent: a broker
    /// closes the connection over it, and a bookie that refuses what its broker let in brings the topic to a standstill.
    ///
    /// Where the bookies have `nettyMaxFrameSizeBytes=5253120`, as Pulsar's own `bookkeeper.conf` has it, 5,251,072 is
    /// possible: then a message of the largest size still becomes a dead letter.
    ///
    /// # Errors
    /// [`ConfigError`] below 10,000, and above 1,000,000,000.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the largest message in bytes";
        const MIN: usize = 10_000;
        self.max_message_size = match most(bytes, WHAT, 1_000_000_000)? {
            found if found < MIN => {
                let because = "what is sent beside the body";
                return Err(ConfigError::TooSmall { what: WHAT, found, least: MIN, because });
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
