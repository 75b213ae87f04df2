//! Parses queue URLs.

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{millis, query_pairs};
use percent_encoding::percent_decode_str;

use super::Config;

const WHAT: &str = "the queue URL";

impl Config {
    /// Parses a URL of the form `sqlqueue:path/to/queue.db` or `sqlqueue:///absolute/path/queue.db`.
    ///
    /// `sqlite:` is accepted in place of `sqlqueue:`. In the path, percent-encode `%` as `%25` and `?` as `%3f`.
    ///
    /// Query keys: `visibility` (seconds), `poll`, `busy_timeout`, `publish_deadline` (milliseconds), `max_message_size`
    /// (bytes). Any other key is an error.
    ///
    /// # Errors
    /// [`ConfigError`] if the URL is invalid.
    pub fn new(url: &str) -> Result<Self, ConfigError> {
        parse(url)
    }
}

fn parse(text: &str) -> Result<Config, ConfigError> {
    let rest = text.strip_prefix("sqlqueue:").or_else(|| text.strip_prefix("sqlite:"));
    let rest = rest.ok_or_else(|| invalid("it must start with sqlqueue: or sqlite:"))?;
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let path = match path.strip_prefix("//") {
        // Anything between the second and third slash would be a host.
        Some(absolute) if absolute.starts_with('/') => absolute,
        Some(_) => {
            return Err(invalid("a host is not allowed; use sqlqueue:path or sqlqueue:///absolute/path"));
        }
        None => path,
    };
    let mut config = Config::at(decoded(path)?)?;
    for (key, value) in query_pairs(query) {
        config = set(config, key, &decoded(value)?)?;
    }
    Ok(config)
}

fn set(mut config: Config, key: &str, value: &str) -> Result<Config, ConfigError> {
    if key == "busy_timeout" {
        return config.with_busy_timeout(millis("busy_timeout", value)?);
    }
    let is_known = config.settings.set(key, value)?;
    if is_known { Ok(config) } else { Err(invalid(format!("unknown query key {key:?}"))) }
}

fn decoded(text: &str) -> Result<String, ConfigError> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| invalid("a percent-encoded part is not UTF-8"))
}

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: WHAT, reason: reason.into() }
}
