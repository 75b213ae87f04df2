//! The wall clock that leases and delays use.

use std::time::{Duration, Instant, SystemTime};

use aftercommit_queue::millis;

/// Milliseconds since the Unix epoch. SQLite has no server clock, but all processes that share a file run on one
/// machine.
///
/// If the clock jumps forward, leases expire early and their messages are redelivered. If it jumps back, any source on
/// the queue detects the leases and delays that start in the future within a second, and restarts them with their full
/// duration.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    millis(since)
}

/// Detects backward jumps of the wall clock by comparing it with the monotonic clock.
pub(crate) struct JumpDetector {
    begun: Instant,
    /// The wall-clock time at `begun` in milliseconds, as last observed.
    known: Option<i64>,
    last_check: Duration,
}

impl JumpDetector {
    /// Milliseconds of drift allowed for gradual clock adjustment.
    const TOLERANCE: i64 = 500;
    const AT_LEAST_EVERY: Duration = Duration::from_secs(60);

    pub(crate) fn new() -> Self {
        Self { begun: Instant::now(), known: None, last_check: Duration::ZERO }
    }

    /// Whether to check for leases and delays that start in the future: on the first call, after a backward jump, and
    /// once a minute.
    pub(crate) fn should_check(&mut self) -> bool {
        self.observe(now(), self.begun.elapsed())
    }

    fn observe(&mut self, clock: i64, steady: Duration) -> bool {
        let found = clock - millis(steady);
        let jumped = self.known.is_none_or(|known| found < known - Self::TOLERANCE);
        let due = steady.saturating_sub(self.last_check) >= Self::AT_LEAST_EVERY;
        // Forward jumps are tracked too, because the clock may jump back from there.
        self.known = Some(if jumped { found } else { found.max(self.known.unwrap_or(found)) });
        if jumped || due {
            self.last_check = steady;
        }
        jumped || due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detector_fires_initially_on_backward_jumps_and_once_a_minute() {
        let mut detector = JumpDetector::new();
        let mut observe = |clock, seconds| detector.observe(clock, Duration::from_secs(seconds));
        assert!(observe(1_000_000, 0), "at first");
        assert!(!observe(1_001_000, 1));
        assert!(!observe(1_001_600, 2), "a little");
        assert!(!observe(9_002_000, 3), "a jump forward");
        assert!(observe(1_002_000, 4), "a jump back from there");
        assert!(!observe(1_003_000, 5));
        assert!(observe(900_000, 6), "a jump back");
        assert!(!observe(901_000, 7));
        assert!(!observe(959_000, 65));
        assert!(observe(960_000, 66), "after a minute");
        assert!(!observe(961_000, 67));
    }
}
