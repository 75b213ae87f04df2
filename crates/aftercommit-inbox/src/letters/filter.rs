use std::time::Duration;

use aftercommit_core::FailureClass;
use time::OffsetDateTime;

use super::letter::Letter;

/// Which dead letters are meant. Without anything said: all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    class: Option<FailureClass>,
    event_type: Option<String>,
    message_id: Option<String>,
    position: Option<String>,
    older_than: Option<Duration>,
    newer_than: Option<Duration>,
    limit: Option<usize>,
}

impl Filter {
    /// All of them.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Those that failed in this way.
    #[must_use]
    pub const fn class(mut self, class: FailureClass) -> Self {
        self.class = Some(class);
        self
    }

    /// Those of this event type.
    #[must_use]
    pub fn event_type(mut self, event_type: impl Into<String>) -> Self {
        self.event_type = Some(event_type.into());
        self
    }

    /// Those of the message with this id, by which the consumer knows it. There may be copies.
    #[must_use]
    pub fn message_id(mut self, id: impl Into<String>) -> Self {
        self.message_id = Some(id.into());
        self
    }

    /// The one at this place ([`Letter::position`]), where the product has such: for messages without an id.
    #[must_use]
    pub fn position(mut self, position: impl Into<String>) -> Self {
        self.position = Some(position.into());
        self
    }

    /// Those that failed for the last time before this much time. A letter that does not say when is neither old nor new.
    #[must_use]
    pub const fn older_than(mut self, age: Duration) -> Self {
        self.older_than = Some(age);
        self
    }

    /// Those that failed for the last time within this much time.
    #[must_use]
    pub const fn newer_than(mut self, age: Duration) -> Self {
        self.newer_than = Some(age);
        self
    }

    /// The first so many of those.
    #[must_use]
    pub const fn limit(mut self, letters: usize) -> Self {
        self.limit = Some(letters);
        self
    }

    /// Whether all letters are meant, or the first of them.
    #[must_use]
    pub fn is_all(&self) -> bool {
        *self == Self { limit: self.limit, ..Self::default() }
    }

    pub(super) fn is_reached(&self, found: usize) -> bool {
        self.limit.is_some_and(|limit| found >= limit)
    }

    /// How many letters are to be in hand at once. No more than can be wanted.
    pub(super) fn prefetch(&self, max: u16) -> u16 {
        let wanted = self.limit.filter(|_| self.is_all()).and_then(|limit| u16::try_from(limit).ok());
        wanted.map_or(max, |wanted| wanted.min(max)).max(1)
    }

    pub(super) fn matches(&self, letter: &Letter, now: OffsetDateTime) -> bool {
        let age = letter.last_failed_at.map(|at| now - at);
        let is = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        self.class.is_none_or(|class| letter.class == Some(class))
            && is(&self.event_type, letter.event_type.as_deref())
            && is(&self.message_id, letter.message_id.as_ref().map(|id| id.as_str()))
            && is(&self.position, letter.position.as_deref())
            && self.older_than.is_none_or(|min| age.is_some_and(|age| age > min))
            && self.newer_than.is_none_or(|max| age.is_some_and(|age| age <= max))
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::{ConsumerName, Destination, Diagnostics, Message};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn letter(now: OffsetDateTime) -> Letter {
        let message = Message::new("x").with_id("evt-1").with_type("order.created");
        let consumer = ConsumerName::new("billing").unwrap();
        let mut diagnostics = Diagnostics::new(consumer, FailureClass::Poison, "broken");
        diagnostics.message_id = Some("evt-1".to_owned());
        diagnostics.last_failed_at = Some(now - 2 * HOUR);
        Letter::of(&diagnostics.park(&message, Destination::new("dead")).message)
    }

    #[test]
    fn each_part_narrows_it() {
        let now = OffsetDateTime::now_utc();
        let letter = letter(now);
        let all = Filter::new;
        for (filter, matches) in [
            (all(), true),
            (all().class(FailureClass::Poison).event_type("order.created").message_id("evt-1"), true),
            (all().class(FailureClass::Crash), false),
            (all().event_type("order"), false),
            (all().message_id("EVT-1"), false),
            (all().position("7"), false),
            (all().older_than(HOUR).newer_than(3 * HOUR), true),
            (all().older_than(3 * HOUR), false),
            (all().newer_than(HOUR), false),
        ] {
            assert_eq!(filter.matches(&letter, now), matches, "{filter:?}");
        }
        let unknown = Letter::of(&Message::new("x"));
        assert!(
            !all().older_than(HOUR).matches(&unknown, now) && !all().newer_than(HOUR).matches(&unknown, now)
        );
        assert!(!all().class(FailureClass::Transient).matches(&unknown, now));
    }

    #[test]
    fn no_more_are_in_hand_than_can_be_wanted() {
        assert_eq!(Filter::new().limit(3).prefetch(2000), 3);
        assert_eq!(Filter::new().limit(0).prefetch(2000), 1);
        assert_eq!(Filter::new().limit(usize::MAX).prefetch(2000), 2000);
        assert_eq!(Filter::new().message_id("evt-1").limit(1).prefetch(2000), 2000);
    }
}
