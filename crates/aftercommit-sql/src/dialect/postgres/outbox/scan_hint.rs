//! Remembers where the last claim stopped.
//!
//! The front of the due index collects entries that cannot be claimed: published events until a vacuum (which a
//! long-running transaction delays), and events blocked by an earlier one of their aggregate. To avoid rereading them,
//! a claim resumes after the last claimed event (a *partial scan*). A *full scan* runs when that finds nothing, and
//! otherwise as often as it can while adding at most a tenth to the elapsed time. It finds events that committed late,
//! became due again or were unblocked.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

/// An event's due time and position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor(pub(super) OffsetDateTime, pub(super) i64);

/// Full scans may cost one part in this many of the elapsed time.
const FULL_SCAN_RATIO: u32 = 10;

const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// Affects only performance, not correctness.
#[derive(Default)]
pub(super) struct ScanHint(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    /// The end of the last claim, unless it was empty.
    last: Option<Cursor>,
    /// When the last full scan ran, and how long it took.
    full_scan: Option<(Instant, Duration)>,
    /// How long the last partial scan took, if there was one since then.
    partial_scan: Option<Duration>,
}

impl ScanHint {
    /// Returns the cursor for a partial scan, or `None` for a full scan.
    pub(super) fn start(&self) -> Option<Cursor> {
        let mut state = self.state();
        let last = state.last?;
        let (at, full_scan) = state.full_scan?;
        // Count only the extra cost: both scans pay for the round trip.
        let interval = |partial_scan| {
            (full_scan.saturating_sub(partial_scan) * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)
        };
        if state.partial_scan.is_none_or(|partial_scan| at.elapsed() < interval(partial_scan)) {
            return Some(last);
        }
        // Other lanes keep using partial scans while this one runs.
        (state.full_scan, state.partial_scan) = (Some((Instant::now(), full_scan)), None);
        None
    }

    pub(super) fn record(&self, full_scan: bool, last: Option<Cursor>, took: Duration) {
        let mut state = self.state();
        state.last = last;
        if full_scan {
            (state.full_scan, state.partial_scan) = (Some((Instant::now(), took)), None);
        } else {
            state.partial_scan = Some(took);
        }
    }

    /// Forces a full scan, because an event before the cursor is due again.
    pub(super) fn reset(&self) {
        self.state().last = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURSOR: Cursor = Cursor(OffsetDateTime::UNIX_EPOCH, 7);
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_claim_resumes_after_the_previous_one() {
        let hint = ScanHint::default();
        assert_eq!(hint.start(), None, "no claim yet");
        hint.record(true, Some(CURSOR), HOUR);
        assert_eq!(hint.start(), Some(CURSOR));
        hint.record(false, None, Duration::ZERO);
        assert_eq!(hint.start(), None, "the partial scan found nothing");
        hint.record(false, Some(CURSOR), Duration::ZERO);
        assert_eq!(hint.start(), Some(CURSOR), "a full scan takes an hour");
        hint.reset();
        assert_eq!(hint.start(), None, "an event before the cursor is due again");
    }

    #[test]
    fn a_cheap_full_scan_runs_on_every_other_claim() {
        let hint = ScanHint::default();
        for _ in 0..2 {
            hint.record(true, Some(CURSOR), HOUR);
            assert_eq!(hint.start(), Some(CURSOR));
            hint.record(false, Some(CURSOR), HOUR);
            assert_eq!(hint.start(), None);
        }
    }
}
