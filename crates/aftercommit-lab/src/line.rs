//! The log format: one line of `key=value` pairs per event, with fixed keys in a fixed order.

use std::fmt;
use std::str::FromStr;

use aftercommit_diagnostics::command::CommandError;

use crate::error::failed;

/// The keys of a line, in order.
pub const KEYS: [&str; 18] = [
    "timestamp",
    "level",
    "service",
    "product",
    "lab",
    "messageId",
    "eventType",
    "schemaVersion",
    "aggregateId",
    "traceId",
    "correlationId",
    "destination",
    "routingKey",
    "consumer",
    "attempt",
    "redelivered",
    "durationMs",
    "status",
];

/// The placeholder for a missing value.
const ABSENT: &str = "-";

/// One event, logged by the producer, a consumer or the lab.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    origin: String,
    /// In the order of [`KEYS`].
    values: [String; KEYS.len()],
}

impl LogLine {
    /// Creates a line with no values. `origin` is its prefix, such as `producer`.
    #[must_use]
    pub fn of(origin: &str) -> Self {
        Self { origin: origin.to_owned(), values: [(); KEYS.len()].map(|()| ABSENT.to_owned()) }
    }

    /// Sets a value, quoting it if necessary. An empty value counts as missing.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl AsRef<str>) -> Self {
        if let Some(at) = KEYS.iter().position(|known| *known == key) {
            self.values[at] = escape(value.as_ref());
        }
        self
    }

    /// Returns the value of a key, or an empty string if it is missing.
    #[must_use]
    pub fn get(&self, key: &str) -> &str {
        let at = KEYS.iter().position(|known| *known == key);
        at.map(|at| self.values[at].as_str()).filter(|value| *value != ABSENT).unwrap_or_default()
    }

    /// Returns a copy with placeholders for the timestamp and duration, so that runs can be diffed.
    #[must_use]
    pub fn normalised(&self) -> Self {
        self.clone().with("timestamp", "<ts>").with("durationMs", "<ms>")
    }
}

fn escape(value: &str) -> String {
    let breaks = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | '=');
    match value {
        "" => ABSENT.to_owned(),
        text if text == ABSENT || text.contains(breaks) => format!("{text:?}").replace(' ', "\\u{20}"),
        text => text.to_owned(),
    }
}

impl fmt::Display for LogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.origin)?;
        KEYS.iter().zip(&self.values).try_for_each(|(key, value)| write!(f, " {key}={value}"))
    }
}

impl FromStr for LogLine {
    type Err = CommandError;

    fn from_str(text: &str) -> Result<Self, CommandError> {
        let invalid = || failed(format!("not a log line: {text:?}"));
        let mut words = text.split(' ');
        let origin =
            words.next().and_then(|word| word.strip_prefix('[')?.strip_suffix(']')).ok_or_else(invalid)?;
        let mut line = Self::of(origin);
        for (value, key) in line.values.iter_mut().zip(KEYS) {
            let word = words.next().and_then(|word| word.strip_prefix(key)?.strip_prefix('='));
            word.ok_or_else(invalid)?.clone_into(value);
        }
        if words.next().is_some() { Err(invalid()) } else { Ok(line) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_every_key_in_the_documented_order() {
        let line = LogLine::of("producer").with("status", "confirmed").with("messageId", "mid-1");
        assert_eq!(
            line.to_string(),
            "[producer] timestamp=- level=- service=- product=- lab=- messageId=mid-1 eventType=- \
             schemaVersion=- aggregateId=- traceId=- correlationId=- destination=- routingKey=- consumer=- \
             attempt=- redelivered=- durationMs=- status=confirmed"
        );
    }

    #[test]
    fn line_round_trips_through_text() {
        let line = LogLine::of("consumer").with("messageId", "a b=\"c\"\n").with("aggregateId", "-");
        assert_eq!(line.to_string().split(' ').count(), 1 + KEYS.len());
        assert_eq!(line.to_string().parse::<LogLine>().unwrap(), line);
        for invalid in ["", "[x]", "producer timestamp=1", &format!("{line} more=1")] {
            assert!(invalid.parse::<LogLine>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_times_are_normalised() {
        let at = |time: &str, id: &str| {
            LogLine::of("consumer").with("timestamp", time).with("durationMs", time).with("messageId", id)
        };
        assert_eq!(at("1", "a").normalised(), at("2", "a").normalised());
        assert_ne!(at("1", "a").normalised(), at("1", "b").normalised());
        assert!(at("1", "a").normalised().to_string().contains(" durationMs=<ms> "));
    }
}
