//! Remembers where the last claim stopped.
//!
//! The front of the due index collects entries that cannot be claimed: published events until a vacuum (which a
//! long-running transaction delays), and events blocked by an earlier one of their aggregate. To avoid rereading them,
//! a claim resumes where the last complete one stopped (a *partial scan*). A *full scan* runs when that finds too little, and
//! otherwise as often as it can while adding at most a tenth to the elapsed time. It finds events that committed late,
//! became due again or were unblocked.
//!
//! The due keys of stored messages are scanned in the same way.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Full scans may cost one part in this many of the elapsed time.
const FULL_SCAN_RATIO: u32 = 10;

const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// Affects only performance, not correctness.
pub(crate) struct ScanHint<C>(Mutex<State<C>>);

struct State<C> {
    /// Where to resume, unless the last scan has seen every due event.
    last: Option<C>,
    /// When the last full scan ran, and how long it took.
    full_scan: Option<(Instant, Duration)>,
    /// How long the last partial scan took, if there was one since then.
    partial_scan: Option<Duration>,
}

impl<C> Default for ScanHint<C> {
    fn default() -> Self {
        Self(Mutex::new(State { last: None, full_scan: None, partial_scan: None }))
    }
}

impl<C: Clone + Ord> ScanHint<C> {
    /// Returns the cursor for a partial scan, or `None` for a full scan.
    pub(crate) fn start(&self) -> Option<C> {
        let mut state = self.0.lock();
        let last = state.last.clone()?;
        let (at, full_scan) = state.full_scan?;
        // Count only the extra cost: both scans pay for the round trip.
        let interval = |partial_scan| {
            (full_scan.saturating_sub(partial_scan) * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)
        };
        if state.partial_scan.is_none_or(|partial_scan| at.elapsed() < interval(partial_scan)) {
            return Some(last);
        }
        // Other lanes keep using partial scans while this one runs.
        state.full_scan = Some((Instant::now(), full_scan));
        state.partial_scan = None;
        None
    }

    /// The cursor, even if a full scan is due.
    pub(crate) fn cursor(&self) -> Option<C> {
        self.0.lock().last.clone()
    }

    pub(crate) fn record_partial_scan(&self, last: Option<C>, took: Duration) {
        let mut state = self.0.lock();
        state.last = last;
        state.partial_scan = Some(took);
    }

    /// The cursor does not move back, or each full scan would make a partial one reread the blocked events in between.
    pub(crate) fn record_full_scan(&self, last: Option<C>, took: Duration) {
        let mut state = self.0.lock();
        state.last = if last.is_some() { last.max(state.last.take()) } else { None };
        state.full_scan = Some((Instant::now(), took));
        state.partial_scan = None;
    }

    /// Forces a full scan, because an event before the cursor is due again.
    pub(crate) fn reset(&self) {
        self.0.lock().last = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn claim_resumes_after_the_previous_one() {
        let hint = ScanHint::default();
        assert_eq!(hint.start(), None, "no claim yet");
        hint.record_full_scan(Some(7), HOUR);
        assert_eq!(hint.start(), Some(7));
        hint.record_partial_scan(None, Duration::ZERO);
        assert_eq!(hint.start(), None, "the partial scan found too little");
        hint.record_partial_scan(Some(7), Duration::ZERO);
        assert_eq!(hint.start(), Some(7), "a full scan takes an hour");
        hint.reset();
        assert_eq!(hint.start(), None, "an event before the cursor is due again");
    }

    #[test]
    fn cheap_full_scan_runs_on_every_other_claim_and_keeps_the_cursor() {
        let hint = ScanHint::default();
        for cursor in 7..9 {
            hint.record_full_scan(Some(if cursor == 7 { 7 } else { 1 }), HOUR);
            assert_eq!(hint.start(), Some(cursor));
            hint.record_partial_scan(Some(cursor + 1), HOUR);
            assert_eq!(hint.start(), None);
        }
    }
}
