//! Settings of sources.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{between, most};

use super::{Assignor, Config, Start};

impl Config {
    /// Sets the name of the consumer group (default: `<topic>.<consumer>`). Members of one group share the topic's
    /// partitions; **two consumers in one group take messages from each other**, so this is for a group that is there
    /// already, and for a connection with one subscription. Dead letters have a group of their own in any case.
    #[must_use]
    pub fn with_group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Makes the member a static one under this name, which no other running member of the group may have: a restart within
    /// the session timeout moves no partition (default: none).
    #[must_use]
    pub fn with_group_instance_id(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// Sets how partitions are spread over the members (default cooperative-sticky).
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

    /// Sets after what silence the broker takes a member for dead (default 10 s). Inside the broker's
    /// `group.min.session.timeout.ms` (6 s by default) and `group.max.session.timeout.ms`.
    ///
    /// # Errors
    /// [`ConfigError`] for 0, and above an hour.
    pub fn with_session_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.session_timeout = between(timeout, "the session timeout in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets how long the source may go without asking for messages before it leaves the group (default 5 min). It asks all
    /// the time, whatever handlers do: this is the bound for a process that hangs. Longer than the session timeout.
    ///
    /// # Errors
    /// [`ConfigError`] for 0, and above a day.
    pub fn with_max_poll_interval(mut self, interval: Duration) -> Result<Self, ConfigError> {
        self.max_poll_interval =
            between(interval, "the longest poll interval in milliseconds", 100, 86_400_000)?;
        Ok(self)
    }

    /// Sets how long a partition that is taken away waits for transactions that are under way (default 10 s), so that they
    /// are committed and not handed out to the next owner. Shorter than the longest poll interval.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_drain(mut self, drain: Duration) -> Result<Self, ConfigError> {
        self.drain = between(drain, "the drain in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets how long closing a source may take, the last commit included (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_close_within(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.close_within = between(longest, "the time to close in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the longest delay for which a delivery may be given back (default 10 min). It waits in the client, and no
    /// message behind it in its partition is committed before it is settled.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_longest_hold(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.longest_hold = between(longest, "the longest hold in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }

    /// Sets how many settled messages of a partition may wait behind one that is not (default 10,000); then the partition
    /// stops. After a crash this many are handed out again, and the inbox knows them.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_run_ahead(mut self, messages: usize) -> Result<Self, ConfigError> {
        self.run_ahead = most(messages, "the messages to run ahead", usize::MAX)?;
        Ok(self)
    }

    /// Sets how many bytes of messages the client fetches in advance of each partition (default 16 MiB), those of the tiers
    /// included.
    ///
    /// # Errors
    /// [`ConfigError`] below 1 KiB, and from 2 GiB on.
    pub fn with_fetch_buffer(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the fetch buffer in KiB";
        most(bytes / 1024, WHAT, 2_097_151)?;
        self.fetch_buffer = bytes;
        Ok(self)
    }
}
