use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of a topic or broker.
#[derive(Debug, Default)]
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn new(entries: impl Iterator<Item = (String, Option<String>)>) -> Self {
        Self(entries.filter_map(|(name, value)| Some((name, value?))).collect())
    }

    #[cfg(test)]
    pub(super) fn of(values: &[(&str, &str)]) -> Self {
        Self(values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// Whether older values of a key are removed.
    pub(super) fn is_compacted(&self) -> bool {
        self.has_policy("compact")
    }

    /// Whether `cleanup.policy` includes this policy.
    pub(super) fn has_policy(&self, policy: &str) -> bool {
        self.text("cleanup.policy").is_some_and(|text| text.split(',').any(|one| one.trim() == policy))
    }

    /// The retention in milliseconds; `None` if unlimited or unknown.
    pub(super) fn retention(&self) -> Option<i64> {
        self.number("retention.ms").filter(|millis| *millis >= 0)
    }

    /// How long a record can stay: its segment is deleted only when the segment's last record has expired.
    pub(super) fn replay_window(&self) -> Option<Duration> {
        let millis = self.retention()?.checked_add(self.number("segment.ms")?)?;
        self.has_policy("delete").then(|| Duration::from_millis(millis.unsigned_abs()))
    }

    pub(super) fn retention_bytes(&self) -> Option<i64> {
        self.number("retention.bytes").filter(|bytes| *bytes >= 0)
    }

    pub(super) fn largest_message(&self) -> Option<i64> {
        self.number("max.message.bytes")
    }
}
