//! Limits how much of the outbox a claim scans.
//!
//! A full scan that does not fill its claim reads every due event, including those blocked behind an earlier one, so it can be
//! slow. After such an *exhaustive* scan, claims read only the events that became due since. Full scans continue for a tenth of the
//! time, to find events that committed late, were held by a dead relay or have been unblocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Full scans may take one part in this many of the time.
const FULL_SCAN_RATIO: u32 = 10;

const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// An event is due from the start of its transaction but visible only after the commit, so scans look back this far.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// Grants one full scan to each kind of lane, because an older event has become claimable.
#[derive(Clone, Default)]
pub(crate) struct RescanSignal(Arc<AtomicU64>);

impl RescanSignal {
    pub(crate) fn raise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// One lane's view. Lanes that claim the same events have clones, and share the time for exhaustive scans.
#[derive(Clone, Default)]
pub(crate) struct ScanWindow {
    shared: Arc<Mutex<Shared>>,
    pub(crate) rescan: RescanSignal,
    /// Whether this lane's last full scan filled its claim, so that the next one is likely to stop early too.
    has_more: bool,
}

#[derive(Default)]
struct Shared {
    /// The start and duration of the last exhaustive scan.
    exhaustive_scan: Option<(Instant, Duration)>,
    rescans_seen: u64,
}

impl ScanWindow {
    pub(crate) fn new(rescan: RescanSignal) -> Self {
        Self { rescan, ..Self::default() }
    }

    /// Returns how far back the next claim scans, or `None` for a full scan.
    pub(crate) fn newer_than(&self) -> Option<Duration> {
        let mut shared = self.shared.lock();
        let rescans = self.rescan.0.load(Ordering::Relaxed);
        let is_rescan_requested = rescans != shared.rescans_seen;
        shared.rescans_seen = rescans;
        if is_rescan_requested || self.has_more {
            return None;
        }
        let (started, took) = shared.exhaustive_scan?;
        let age = started.elapsed();
        (age < (took * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)).then(|| age + COMMITTED_WITHIN)
    }

    pub(crate) fn record_full_scan(&mut self, started: Instant, is_full: bool) {
        self.has_more = is_full;
        if !is_full {
            self.shared.lock().exhaustive_scan = Some((started, started.elapsed()));
        }
    }

    /// Notes that the lane continues while its batch is in flight, and still blocks the events behind it.
    pub(crate) const fn record_unfinished_batch(&mut self) {
        self.has_more = false;
    }

    /// How long the last full scan took if it was exhaustive, else zero.
    pub(crate) fn exhaustive_scan_took(&self) -> Duration {
        let last_scan = self.shared.lock().exhaustive_scan.filter(|_| !self.has_more);
        last_scan.map_or(Duration::ZERO, |(_, took)| took)
    }

    /// Forces a full scan.
    pub(crate) fn reset(&self) {
        self.shared.lock().exhaustive_scan = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_scans_take_a_tenth_of_the_time() {
        let rescan = RescanSignal::default();
        let mut scan = ScanWindow::new(rescan.clone());
        let second = Duration::from_secs(1);
        assert_eq!(scan.newer_than(), None, "the first scan is full");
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
        assert_eq!(scan.newer_than(), None, "a reset forces a full scan");
        scan.record_full_scan(Instant::now() - second, false);
        assert!(scan.newer_than().is_some());
        rescan.raise();
        assert_eq!(scan.newer_than(), None, "an old event is due again");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_aggregate_with_a_backlog_causes_no_further_exhaustive_scans() {
        let mut busy = ScanWindow::default();
        let mut idle = busy.clone();
        let started = Instant::now();
        tokio::time::advance(Duration::from_secs(1)).await;
        idle.record_full_scan(started, false);
        for _ in 0..3 {
            busy.rescan.raise();
            assert_eq!(busy.newer_than(), None, "the aggregate's batch has ended");
            busy.record_full_scan(Instant::now(), true);
            assert!(idle.newer_than().is_some(), "the other lane has taken the aggregate");
            busy.record_unfinished_batch();
            assert!(busy.newer_than().is_some(), "its own batch blocks the aggregate");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_full_scan_is_still_repeated() {
        let mut scan = ScanWindow::default();
        let started = Instant::now();
        tokio::time::advance(MAX_FULL_SCAN_INTERVAL / 2).await;
        scan.record_full_scan(started, false);
        assert!(scan.newer_than().is_some());
        tokio::time::advance(MAX_FULL_SCAN_INTERVAL / 2).await;
        assert_eq!(scan.newer_than(), None);
    }
}
