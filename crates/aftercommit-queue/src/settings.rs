//! The settings that every storage has.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{at_most, between, millis, number};

/// Validated settings.
///
/// # Errors
/// Each setter returns [`ConfigError`] for a value that is out of range.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The duration of a lease.
    pub visibility: Duration,
    /// The maximum interval between polls.
    pub poll: Duration,
    /// How long a publish waits for its commit.
    pub publish_deadline: Duration,
    /// In bytes, including headers.
    pub max_message_size: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            visibility: Duration::from_secs(30),
            poll: Duration::from_millis(250),
            publish_deadline: Duration::from_secs(10),
            max_message_size: 4 << 20,
        }
    }
}

impl Settings {
    /// The query keys that [`set`](Self::set) takes.
    pub const KEYS: [&str; 4] = ["visibility", "poll", "publish_deadline", "max_message_size"];

    /// Applies a query key of a URL. Returns `false` if it is none of the [`KEYS`](Self::KEYS).
    pub fn set(&mut self, key: &str, value: &str) -> Result<bool, ConfigError> {
        match key {
            "visibility" => self.set_visibility(Duration::from_secs(number("visibility", value)?))?,
            "poll" => self.set_poll(millis("poll", value)?)?,
            "publish_deadline" => self.set_publish_deadline(millis("publish_deadline", value)?)?,
            "max_message_size" => {
                let bytes = usize::try_from(number::<u64>("max_message_size", value)?).unwrap_or(usize::MAX);
                self.set_max_message_size(bytes)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// From 100 ms to 1 day.
    pub fn set_visibility(&mut self, visibility: Duration) -> Result<(), ConfigError> {
        let what = "the visibility timeout in milliseconds";
        if let Ok(found @ 1..100) = usize::try_from(visibility.as_millis()) {
            return Err(ConfigError::TooSmall { what, found, least: 100, because: "lease renewal" });
        }
        self.visibility = between(visibility, what, 1, 24 * 3600 * 1000)?;
        Ok(())
    }

    /// From 1 ms to 1 min.
    pub fn set_poll(&mut self, longest: Duration) -> Result<(), ConfigError> {
        self.poll = between(longest, "the maximum poll interval in milliseconds", 1, 60_000)?;
        Ok(())
    }

    /// From 1 ms to 1 h.
    pub fn set_publish_deadline(&mut self, deadline: Duration) -> Result<(), ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 1, 3_600_000)?;
        Ok(())
    }

    /// Up to 512 MiB.
    pub fn set_max_message_size(&mut self, bytes: usize) -> Result<(), ConfigError> {
        self.max_message_size = at_most(bytes, "the maximum message size in bytes", 512 << 20)?;
        Ok(())
    }
}
