//! How far old events are deleted.
//!
//! Their entries stay in the index until a vacuum takes them, which a transaction that somebody holds open puts off for as long
//! as it lasts. Whoever looked for the oldest event each time would read them all for each thousand that he deletes. So the next
//! ones are looked for from where the last ones were. The whole is looked at now and then: what somebody held is found by that.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

/// How often the whole is looked at. Nobody waits for these events.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(600);

/// What the last deletions have found. A hint: they are right whatever it says.
#[derive(Default)]
pub(super) struct PruneHint(Mutex<State>);

#[derive(Default)]
struct State {
    /// When the newest that was deleted had been published.
    last: Option<OffsetDateTime>,
    /// When the whole was last looked at.
    full_scan: Option<Instant>,
}

impl PruneHint {
    /// From which time on to look; `None`: at the whole.
    pub(super) fn since(&self, now: Instant) -> Option<OffsetDateTime> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state
            .full_scan
            .is_none_or(|full_scan| now.saturating_duration_since(full_scan) >= FULL_SCAN_INTERVAL)
        {
            *state = State { last: None, full_scan: Some(now) };
        }
        state.last
    }

    /// Notes the newest that was deleted, if any was.
    pub(super) fn record(&self, last: Option<OffsetDateTime>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last = state.last.max(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_resumes_and_periodically_restarts() {
        let (hint, started, time) = (PruneHint::default(), Instant::now(), OffsetDateTime::UNIX_EPOCH);
        assert_eq!(hint.since(started), None);
        hint.record(None);
        assert_eq!(hint.since(started), None, "nothing was deleted");
        hint.record(Some(time));
        hint.record(None);
        assert_eq!(hint.since(started + FULL_SCAN_INTERVAL / 2), Some(time));
        assert_eq!(hint.since(started + FULL_SCAN_INTERVAL), None);
        assert_eq!(hint.since(started + FULL_SCAN_INTERVAL), None);
    }
}
