//! How far a claim looks.
//!
//! Events leave from the front of the index on what is due, and their entries stay there until a vacuum takes them, which a
//! transaction that somebody holds open puts off for as long as it lasts. Events that wait behind a stuck one of their
//! aggregate are there as well. A claim that always begins at the front reads all of them each time. So after a claim that
//! found some the next one looks behind its place only. The whole is looked at whenever that finds nothing. It is looked at
//! anyway, as long as that takes no more than a tenth of the time longer: what commits late, became due again, or waited for
//! an event of its aggregate that has left meanwhile, is found by that.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

/// When an event was due, and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor(pub(super) OffsetDateTime, pub(super) i64);

/// Of the time, one part in so many may be lost by looking at the whole.
const FULL_SCAN_RATIO: u32 = 10;

/// The longest that the whole is not looked at.
const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// What the last claims have found. A hint: claims are right whatever it says.
#[derive(Default)]
pub(super) struct ScanHint(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    /// The last place of the last claim, if that found anything.
    last: Option<Cursor>,
    /// When the whole was last looked at, and how long that took.
    full_scan: Option<(Instant, Duration)>,
    /// How long the last look behind a place took, if there was one since then.
    partial_scan: Option<Duration>,
}

impl ScanHint {
    /// Behind which place to look first, if not at the whole.
    pub(super) fn start(&self) -> Option<Cursor> {
        let mut state = self.state();
        let last = state.last?;
        let (at, full_scan) = state.full_scan?;
        // Most of the time may go into what both have in common, such as the way to the server.
        let interval = |partial_scan| {
            (full_scan.saturating_sub(partial_scan) * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)
        };
        if state.partial_scan.is_none_or(|partial_scan| at.elapsed() < interval(partial_scan)) {
            return Some(last);
        }
        // Other lanes look nearby meanwhile.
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

    /// Something is due again that was passed over.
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
        assert_eq!(hint.start(), None, "nothing is known");
        hint.record(true, Some(CURSOR), HOUR);
        assert_eq!(hint.start(), Some(CURSOR));
        hint.record(false, None, Duration::ZERO);
        assert_eq!(hint.start(), None, "nothing more is nearby");
        hint.record(false, Some(CURSOR), Duration::ZERO);
        assert_eq!(hint.start(), Some(CURSOR), "the whole takes an hour");
        hint.reset();
        assert_eq!(hint.start(), None, "something is due again before that place");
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
