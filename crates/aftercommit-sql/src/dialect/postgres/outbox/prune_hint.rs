//! How far old events are deleted.
//!
//! Their entries stay in the index until a vacuum takes them, which a transaction that somebody holds open puts off for as long
//! as it lasts. Whoever looked for the oldest event each time would read them all for each thousand that he deletes. So the next
//! ones are looked for from where the last ones were. The whole is looked at now and then: what somebody held is found by that.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

/// How often the whole is looked at. Nobody waits for these events.
const WHOLE: Duration = Duration::from_secs(600);

/// What the last deletions have found. A hint: they are right whatever it says.
#[derive(Default)]
pub(super) struct Pruned(Mutex<State>);

#[derive(Default)]
struct State {
    /// When the newest that was deleted had been published.
    last: Option<OffsetDateTime>,
    /// When the whole was last looked at.
    whole: Option<Instant>,
}

impl Pruned {
    /// From which time on to look; `None`: at the whole.
    pub(super) fn since(&self, now: Instant) -> Option<OffsetDateTime> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.whole.is_none_or(|whole| now.saturating_duration_since(whole) >= WHOLE) {
            *state = State { last: None, whole: Some(now) };
        }
        state.last
    }

    /// Notes the newest that was deleted, if any was.
    pub(super) fn learn(&self, last: Option<OffsetDateTime>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last = state.last.max(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_on_where_it_was_and_now_and_then_from_the_beginning() {
        let (pruned, begun, time) = (Pruned::default(), Instant::now(), OffsetDateTime::UNIX_EPOCH);
        assert_eq!(pruned.since(begun), None);
        pruned.learn(None);
        assert_eq!(pruned.since(begun), None, "nothing was deleted");
        pruned.learn(Some(time));
        pruned.learn(None);
        assert_eq!(pruned.since(begun + WHOLE / 2), Some(time));
        assert_eq!(pruned.since(begun + WHOLE), None);
        assert_eq!(pruned.since(begun + WHOLE), None);
    }
}
