//! Limits how much of the outbox a claim scans.
//!
//! A full scan that does not fill its claim reads every due event, including those blocked behind an earlier one, so it can be
//! slow. After such an *exhaustive* scan, claims read only the events that became due since. Full scans continue for a tenth of the
//! time, to find events that committed late, were held by a dead relay or have been unblocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Full scans may take one part in this many of the time.
const FULL_SCAN_RATIO: u32 = 10;

const MAX_FULL_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// An event is due from the start of its transaction but visible only after the commit, so scans look back this far.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// Tells all lanes that an older event has become claimable.
#[derive(Clone, Default)]
pub(crate) struct RescanSignal(Arc<AtomicU64>);

impl RescanSignal {
    pub(crate) fn raise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct ScanWindow {
    /// The start and duration of the last full scan, if it was exhaustive.
    exhaustive_scan: Option<(Instant, Duration)>,
    pub(crate) rescan: RescanSignal,
    rescans_seen: u64,
}

impl ScanWindow {
    pub(crate) fn new(rescan: RescanSignal) -> Self {
        Self { rescan, ..Self::default() }
    }

    /// Returns how far back the next claim scans, or `None` for a full scan.
    pub(crate) fn newer_than(&mut self) -> Option<Duration> {
        let rescans_seen = self.rescan.0.load(Ordering::Relaxed);
        if rescans_seen != self.rescans_seen {
            self.rescans_seen = rescans_seen;
            self.exhaustive_scan = None;
        }
        let (started, took) = self.exhaustive_scan?;
        let age = started.elapsed();
        (age < (took * FULL_SCAN_RATIO).min(MAX_FULL_SCAN_INTERVAL)).then(|| age + COMMITTED_WITHIN)
    }

    pub(crate) fn record_full_scan(&mut self, started: Instant, is_full: bool) {
        self.exhaustive_scan = (!is_full).then(|| (started, started.elapsed()));
    }

    /// How long the last full scan took if it was exhaustive, else zero.
    pub(crate) fn exhaustive_scan_took(&self) -> Duration {
        self.exhaustive_scan.map(|(_, took)| took).unwrap_or_default()
    }

    /// Forces a full scan.
    pub(crate) fn reset(&mut self) {
        self.exhaustive_scan = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_scans_take_a_tenth_of_the_time() {
        let rescan = RescanSignal::default();
        let (mut scan, second) = (ScanWindow::new(rescan.clone()), Duration::from_secs(1));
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
