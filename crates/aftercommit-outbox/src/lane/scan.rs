//! How much of the outbox a lane looks at.
//!
//! A search reads all that is due, also what must wait behind an event that is stuck. Where that is much a search takes long,
//! and mostly for nothing. So after one in vain the next ones look at what has become due since then, and at the whole for
//! a tenth of the time: what was committed late, held by a relay that died, or waited for an event that has left meanwhile, is
//! found by that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Of the time, one part in so many may go into looking at the whole.
const FULL_SCAN_RATIO: u32 = 10;

/// The longest that the whole is not looked at.
const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// Events are due since their transaction began, and are seen when it has committed.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// Tells all lanes that something may be claimed that was due before.
#[derive(Clone, Default)]
pub(crate) struct RescanSignal(Arc<AtomicU64>);

impl RescanSignal {
    pub(crate) fn raise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What a lane's searches have found.
#[derive(Default)]
pub(crate) struct ScanWindow {
    /// When the whole was last looked at in vain, and how long that took.
    last_empty_scan: Option<(Instant, Duration)>,
    pub(crate) rescan: RescanSignal,
    /// How often it was told at the last search.
    rescans_seen: u64,
}

impl ScanWindow {
    pub(crate) fn new(rescan: RescanSignal) -> Self {
        Self { rescan, ..Self::default() }
    }

    /// Since when the events must have been due that are looked at now; `None`: all.
    pub(crate) fn newer_than(&mut self) -> Option<Duration> {
        let rescans_seen = self.rescan.0.load(Ordering::Relaxed);
        if rescans_seen != self.rescans_seen {
            self.rescans_seen = rescans_seen;
            self.last_empty_scan = None;
        }
        let (started, took) = self.last_empty_scan?;
        let age = started.elapsed();
        (age < (took * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)).then(|| age + COMMITTED_WITHIN)
    }

    /// Notes a search of the whole.
    pub(crate) fn record_full_scan(&mut self, started: Instant, has_found: bool) {
        self.last_empty_scan = (!has_found).then(|| (started, started.elapsed()));
    }

    /// Others are wanted than before.
    pub(crate) fn reset(&mut self) {
        self.last_empty_scan = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_scans_take_a_tenth_of_the_time() {
        let rescan = RescanSignal::default();
        let (mut scan, second) = (ScanWindow::new(rescan.clone()), Duration::from_secs(1));
        assert_eq!(scan.newer_than(), None, "nothing is known");
        let started = Instant::now();
        tokio::time::advance(second).await;
        scan.record_full_scan(started, true);
        assert_eq!(scan.newer_than(), None, "there may be more");
        scan.record_full_scan(started, false);
        tokio::time::advance(8 * second).await;
        assert_eq!(scan.newer_than(), Some(9 * second + COMMITTED_WITHIN));
        tokio::time::advance(second).await;
        assert_eq!(scan.newer_than(), None);
        scan.record_full_scan(Instant::now() - second, false);
        assert!(scan.newer_than().is_some());
        scan.reset();
        assert_eq!(scan.newer_than(), None, "others are wanted");
        scan.record_full_scan(Instant::now() - second, false);
        assert!(scan.newer_than().is_some());
        rescan.raise();
        assert_eq!(scan.newer_than(), None, "something old is due again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_full_scan_is_still_repeated() {
        let mut scan = ScanWindow::default();
        let started = Instant::now();
        tokio::time::advance(MAX_FULL_SCAN_INTERVAL / 2).await;
        scan.record_full_scan(started, false);
        assert!(scan.newer_than().is_some());
        tokio::time::advance(MAX_FULL_SCAN_INTERVAL / 2).await;
        assert_eq!(scan.newer_than(), None);
    }
}
