//! Consumer settings.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::{Assignor, Config, Start};

impl Config {
    /// Sets the consumer group (default `<topic>.<consumer>`).
    ///
    /// Members of a group share the topic's partitions, so **two different consumers in one group take messages from
    /// each other**. Use this only to adopt an existing group, on a connection with one subscription. Dead letters are
    /// always read by a separate group.
    #[must_use]
    pub fn with_group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Enables static membership (default off): a restart within the session timeout causes no rebalance. The id must
    /// be unique among the group's running members.
    #[must_use]
    pub fn with_group_instance_id(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// Sets the partition assignment strategy (default cooperative-sticky).
    #[must_use]
    pub const fn with_assignor(mut self, assignor: Assignor) -> Self {
        self.assignor = assignor;
        self
    }

    /// Sets where a new group begins (default earliest). With latest, the end of each partition is committed when it is first
    /// assigned, and the source is not ready until then. Dead letters and retry tiers are always read from the beginning.
    #[must_use]
    pub const fn with_start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Sets how long the broker waits for a heartbeat before it removes the member (default 10 s). Must lie between the
    /// broker's `group.min.session.timeout.ms` (6 s by default) and `group.max.session.timeout.ms`.
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 h.
    pub fn with_session_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.session_timeout = between(timeout, "the session timeout in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets `max.poll.interval.ms` (default 5 min), which must exceed the session timeout. The source polls regardless
    /// of what handlers do, so this limit only affects a hung process.
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 day.
    pub fn with_max_poll_interval(mut self, interval: Duration) -> Result<Self, ConfigError> {
        self.max_poll_interval =
            between(interval, "the maximum poll interval in milliseconds", 100, 86_400_000)?;
        Ok(self)
    }

    /// Sets how long a revoked partition waits for in-flight transactions (default 10 s), so that their offsets are
    /// committed before the next owner starts. Must be shorter than the maximum poll interval.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 day.
    pub fn with_drain(mut self, drain: Duration) -> Result<Self, ConfigError> {
        self.drain = between(drain, "the drain timeout in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the timeout for closing a source, including the final offset commit (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 day.
    pub fn with_close_within(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.close_within = between(longest, "the close timeout in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the maximum delay of a delivery released for redelivery (default 10 min). It waits in the client, and later
    /// offsets of its partition cannot be committed until it is settled.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_longest_hold(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.longest_hold = between(longest, "the maximum hold in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }

    /// Sets how many messages of a partition may be settled after an unsettled one before the partition pauses (default
    /// 10,000). A crash redelivers up to this many; the inbox deduplicates them.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_run_ahead(mut self, messages: usize) -> Result<Self, ConfigError> {
        self.run_ahead = most(messages, "the run-ahead limit", usize::MAX)?;
        Ok(self)
    }

    /// Sets how many bytes the client prefetches per partition, including retry tier partitions (default 16 MiB).
    ///
    /// # Errors
    /// [`ConfigError`] below 1 KiB, or at 2 GiB and above.
    pub fn with_fetch_buffer(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the fetch buffer in KiB";
        most(bytes / 1024, WHAT, 2_097_151)?;
        self.fetch_buffer = bytes;
        Ok(self)
    }
}
