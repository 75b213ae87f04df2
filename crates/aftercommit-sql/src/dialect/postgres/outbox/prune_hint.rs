//! Remembers where the last prune stopped.
//!
//! Deleted events stay in the index until a vacuum, which a long-running transaction delays. Starting each batch at the
//! oldest event would reread all of those entries, so a batch resumes after the previous one. A periodic full scan
//! picks up rows that were skipped because they were locked.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use time::OffsetDateTime;

/// Long, because pruning is not urgent.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(600);

/// Affects only performance, not correctness.
#[derive(Default)]
pub(super) struct PruneHint(Mutex<State>);

#[derive(Default)]
struct State {
    /// The publication time of the newest deleted event.
    last: Option<OffsetDateTime>,
    /// When the last full scan began.
    full_scan: Option<Instant>,
}

impl PruneHint {
    /// Returns the publication time to resume from, or `None` for a full scan.
    pub(super) fn since(&self, now: Instant) -> Option<OffsetDateTime> {
        let mut state = self.0.lock();
        if state
            .full_scan
            .is_none_or(|full_scan| now.saturating_duration_since(full_scan) >= FULL_SCAN_INTERVAL)
        {
            *state = State { last: None, full_scan: Some(now) };
        }
        state.last
    }

    pub(super) fn record(&self, last: Option<OffsetDateTime>) {
        let mut state = self.0.lock();
        state.last = state.last.max(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_resumes_and_periodically_restarts() {
        let hint = PruneHint::default();
        let started = Instant::now();
        let time = OffsetDateTime::UNIX_EPOCH;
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
