use std::time::Duration;

use aftercommit_core::FailureClass;
use time::OffsetDateTime;

use super::dead_letter::DeadLetter;
use crate::failures::cause;

/// Selects dead letters. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterFilter {
    pub(crate) class: Option<FailureClass>,
    pub(crate) event_type: Option<String>,
    pub(crate) message_id: Option<String>,
    pub(crate) position: Option<String>,
    pub(crate) older_than: Option<Duration>,
    pub(crate) newer_than: Option<Duration>,
    pub(crate) error: Option<String>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) limit: Option<usize>,
}

impl DeadLetterFilter {
    /// Creates a filter that selects all dead letters.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects this failure class.
    #[must_use]
    pub const fn class(mut self, class: FailureClass) -> Self {
        self.class = Some(class);
        self
    }

    /// Selects this event type.
    #[must_use]
    pub fn event_type(mut self, event_type: impl Into<String>) -> Self {
        self.event_type = Some(event_type.into());
        self
    }

    /// Selects the message with this inbox id. It may have several dead letters.
    #[must_use]
    pub fn message_id(mut self, id: impl Into<String>) -> Self {
        self.message_id = Some(id.into());
        self
    }

    /// Selects this [`DeadLetter::position`], on brokers that have positions. Use it for messages without an id.
    #[must_use]
    pub fn position(mut self, position: impl Into<String>) -> Self {
        self.position = Some(position.into());
        self
    }

    /// Selects dead letters whose last failure is older than `age`. One without a failure time matches neither age
    /// filter.
    #[must_use]
    pub const fn older_than(mut self, age: Duration) -> Self {
        self.older_than = Some(age);
        self
    }

    /// Selects dead letters whose last failure is at most `age` old.
    #[must_use]
    pub const fn newer_than(mut self, age: Duration) -> Self {
        self.newer_than = Some(age);
        self
    }

    /// Selects dead letters whose last error, or its [`cause()`], contains `text`, ignoring ASCII case.
    #[must_use]
    pub fn error(mut self, text: impl Into<String>) -> Self {
        self.error = Some(text.into());
        self
    }

    /// Selects this [`DeadLetter::ordering_key`].
    #[must_use]
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.key = Some(key.as_ref().to_vec());
        self
    }

    /// Stops after this many matches.
    #[must_use]
    pub const fn limit(mut self, count: usize) -> Self {
        self.limit = Some(count);
        self
    }

    /// Whether the filter has no condition other than a limit.
    #[must_use]
    pub fn is_all(&self) -> bool {
        *self == Self { limit: self.limit, ..Self::default() }
    }

    pub(super) fn is_reached(&self, found: usize) -> bool {
        self.limit.is_some_and(|limit| found >= limit)
    }

    /// How many dead letters a read-only scan sorts at a time. One that ends early should not read them all.
    pub(super) fn browsing_window(&self) -> usize {
        const MIN_WINDOW: usize = 2000;
        match self.limit {
            _ if self.message_id.is_some() || self.position.is_some() => 0,
            Some(limit) => limit.max(MIN_WINDOW),
            None => usize::MAX,
        }
    }

    pub(super) fn matches(&self, dead_letter: &DeadLetter, now: OffsetDateTime) -> bool {
        let age = dead_letter.last_failed_at.map(|at| now - at);
        let is = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        let has_error = |text: &str| {
            let Some(error) = &dead_letter.error else { return false };
            contains(error, text) || contains(&cause(error), text)
        };
        self.class.is_none_or(|class| dead_letter.class == Some(class))
            && is(&self.event_type, dead_letter.event_type.as_deref())
            && is(&self.message_id, dead_letter.message_id.as_ref().map(|id| id.as_str()))
            && is(&self.position, dead_letter.position.as_deref())
            && self.key.as_ref().is_none_or(|key| dead_letter.ordering_key.as_ref() == Some(key))
            && self.error.as_deref().is_none_or(has_error)
            && self.older_than.is_none_or(|min| age.is_some_and(|age| age > min))
            && self.newer_than.is_none_or(|max| age.is_some_and(|age| age <= max))
    }
}

fn contains(text: &str, part: &str) -> bool {
    text.to_ascii_lowercase().contains(&part.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use aftercommit_core::driver::Diagnostics;
    use aftercommit_core::{ConsumerName, Destination, Message};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn dead_letter(now: OffsetDateTime) -> DeadLetter {
        let message = Message::new("x").with_id("evt-1").with_type("order.created").with_key("k-1");
        let consumer = ConsumerName::new("billing").unwrap();
        let mut diagnostics = Diagnostics::new(consumer, FailureClass::Poison, "broken");
        diagnostics.message_id = Some("evt-1".to_owned());
        diagnostics.last_failed_at = Some(now - 2 * HOUR);
        DeadLetter::of(&diagnostics.dead_letter(&message, Destination::new("dead")).message)
    }

    #[test]
    fn each_condition_narrows_the_filter() {
        let now = OffsetDateTime::now_utc();
        let dead_letter = dead_letter(now);
        let all = DeadLetterFilter::new;
        for (filter, matches) in [
            (all(), true),
            (all().class(FailureClass::Poison).event_type("order.created").message_id("evt-1"), true),
            (all().class(FailureClass::Crash), false),
            (all().event_type("order"), false),
            (all().message_id("EVT-1"), false),
            (all().error("ROK").key("k-1"), true),
            (all().error("b%n"), false),
            (all().key("k"), false),
            (all().position("7"), false),
            (all().older_than(HOUR).newer_than(3 * HOUR), true),
            (all().older_than(3 * HOUR), false),
            (all().newer_than(HOUR), false),
        ] {
            assert_eq!(filter.matches(&dead_letter, now), matches, "{filter:?}");
        }
        let unknown = DeadLetter::of(&Message::new("x"));
        assert!(
            !all().older_than(HOUR).matches(&unknown, now) && !all().newer_than(HOUR).matches(&unknown, now)
        );
        assert!(!all().class(FailureClass::Transient).matches(&unknown, now));
    }
}
