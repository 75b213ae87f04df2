//! Settings of publishers.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{at_most, between};

use super::{Compression, Config};

impl Config {
    /// Sets how long a publish waits for its receipt before it fails as `Unknown` (default 10 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 1 h.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets the maximum message size in bytes (default 5,242,880, the brokers' default `maxMessageSize`).
    ///
    /// The size includes the key, the properties and 1 KiB of broker overhead. Larger messages are rejected before they
    /// are sent: a broker would close the connection, and a bookie that rejects an entry that its broker accepted
    /// stalls the topic.
    ///
    /// If the bookies have `nettyMaxFrameSizeBytes=5253120`, as in Pulsar's own `bookkeeper.conf`, set 5,251,072 so
    /// that a message of the maximum size can still be dead-lettered.
    ///
    /// # Errors
    /// Fails below 10,000 and above 1,000,000,000.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the maximum message size in bytes";
        const MIN: usize = 10_000;
        if at_most(bytes, WHAT, 1_000_000_000)? < MIN {
            let because = "the message metadata";
            return Err(ConfigError::TooSmall { what: WHAT, found: bytes, least: MIN, because });
        }
        self.max_message_size = bytes;
        Ok(self)
    }

    /// Publishes to a topic that has no subscription, without looking up its retention (default `false`). If it has none,
    /// **the messages are confirmed and lost**.
    #[must_use]
    pub const fn with_assume_retention(mut self, assume: bool) -> Self {
        self.assume_retention = assume;
        self
    }

    /// Sets the compression of published messages (default none).
    #[must_use]
    pub const fn with_compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }
}
