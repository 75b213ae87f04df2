//! Whether an assigned partition can be fetched.
//!
//! librdkafka retries most fetch errors without reporting them, reports an authorization failure once, and never reports
//! recovery. Its statistics show both directions; the errors supply the broker's reason.

use std::time::{Duration, Instant};

use rdkafka::statistics::{Partition as Fetcher, Statistics};

/// Leader elections and reconnects take less, and should not make a consumer unready.
const GRACE: Duration = Duration::from_secs(10);

/// An error is dropped after this many statistics without a fault. The first may predate the error.
const CLEAN_SAMPLES: u8 = 2;

/// A partition that is not started after this many statistics, one per second, never will be.
const UNSTARTED_SAMPLES: u8 = 10;

/// The fetch state of one assignment of one partition.
#[derive(Debug, Default)]
pub(super) struct FetchState {
    error: Option<String>,
    clean_samples: u8,
    unstarted_samples: u8,
    failing_since: Option<Instant>,
}

impl FetchState {
    /// Notes an error from the partition's queue.
    pub(super) fn failed(&mut self, reason: String) {
        (self.error, self.clean_samples) = (Some(reason), 0);
    }

    pub(super) const fn has_error(&self) -> bool {
        self.error.is_some()
    }

    /// Whether the client has given up starting the partition, as it does when its request for the committed offset is
    /// denied. To be called for each statistics once the committed offset is available.
    pub(super) fn is_abandoned(&mut self, fetcher: Option<&Fetcher>) -> bool {
        let is_unstarted = fetcher.is_some_and(|fetcher| {
            !fetcher.unknown && matches!(fetcher.fetch_state.as_str(), "none" | "stopped")
        });
        self.unstarted_samples = if is_unstarted { self.unstarted_samples.saturating_add(1) } else { 0 };
        self.unstarted_samples == UNSTARTED_SAMPLES
    }

    /// Takes the [`fault`] in the latest statistics. Returns why the partition is unavailable, if it is.
    pub(super) fn observe(&mut self, fault: Option<&str>, now: Instant) -> Option<String> {
        self.clean_samples = if fault.is_some() { 0 } else { self.clean_samples.saturating_add(1) };
        if self.clean_samples >= CLEAN_SAMPLES {
            self.error = None;
        }
        let Some(reason) = self.error.as_deref().or(fault) else {
            self.failing_since = None;
            return None;
        };
        let has_lasted = now.duration_since(*self.failing_since.get_or_insert(now)) >= GRACE;
        let is_refused = fault.is_some() && self.error.is_some();
        (has_lasted || is_refused).then(|| reason.to_owned())
    }
}

/// What keeps the client from fetching a partition, according to its statistics.
pub(super) fn fault(fetcher: Option<&Fetcher>, statistics: &Statistics) -> Option<&'static str> {
    let Some(fetcher) = fetcher.filter(|fetcher| !fetcher.unknown) else {
        return Some("the brokers do not list it");
    };
    let mut brokers = statistics.brokers.values().filter(|broker| broker.source != "logical");
    if fetcher.leader < 0 {
        Some("it has no leader; restore a broker that holds an in-sync replica")
    } else if !brokers.any(|broker| broker.nodeid == fetcher.broker && broker.state == "UP") {
        Some("its leader is unreachable")
    } else if fetcher.fetch_state != "active" {
        Some("the offset to fetch from could not be determined")
    } else if fetcher.hi_offset < 0 {
        // Brokers return a high watermark of -1 with every partition error.
        Some("its leader returns errors or does not respond; see the broker's log")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_without_an_error_counts_after_the_grace_period() {
        let (mut state, now) = (FetchState::default(), Instant::now());
        assert_eq!(state.observe(Some("no leader"), now), None);
        assert_eq!(state.observe(Some("no leader"), now + GRACE).as_deref(), Some("no leader"));
        assert_eq!(state.observe(None, now + GRACE), None);
        assert_eq!(state.observe(Some("no leader"), now + GRACE), None, "a new grace period");
    }

    #[test]
    fn error_reported_once_is_the_reason_until_fetches_succeed() {
        let (mut state, now) = (FetchState::default(), Instant::now());
        state.failed("denied".to_owned());
        assert_eq!(state.observe(None, now), None, "statistics older than the error");
        assert_eq!(state.observe(Some("errors"), now).as_deref(), Some("denied"));
        state.observe(None, now + GRACE);
        assert_eq!(state.observe(None, now + GRACE), None);
        assert!(!state.has_error());
    }
}
