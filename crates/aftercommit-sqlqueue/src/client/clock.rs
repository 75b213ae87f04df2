//! The one place where the time comes from.

use std::time::{Duration, Instant, SystemTime};

/// Milliseconds since 1970 by the system's clock: SQLite has no server whose clock could be asked, and every process on
/// one file runs on the same machine.
///
/// The clock may jump. Forward, leases end early: their messages are handed out again and are duplicates. Back, leases and
/// delays would last longer by the jump; whoever reads the queue finds them within a second, by their beginning in the
/// future, and lets them last from then on as long as they were meant to last in all.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    millis(since)
}

/// A duration as the tables have it.
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Notices that the clock jumped back, by one that cannot.
pub(crate) struct JumpDetector {
    begun: Instant,
    /// What the clock would show at `begun`, in milliseconds; `None`: not asked yet.
    known: Option<i64>,
    last_check: Duration,
}

impl JumpDetector {
    /// What a clock may lose by being set right little by little.
    const TOLERANCE: i64 = 500;
    /// Asked anew after so long in any case.
    const AT_LEAST_EVERY: Duration = Duration::from_secs(60);

    pub(crate) fn new() -> Self {
        Self { begun: Instant::now(), known: None, last_check: Duration::ZERO }
    }

    /// Whether it is worth looking for leases and delays that begin in the future: the first time, when the clock has
    /// jumped back, and once a minute.
    pub(crate) fn should_check(&mut self) -> bool {
        self.observe(now(), self.begun.elapsed())
    }

    fn observe(&mut self, clock: i64, steady: Duration) -> bool {
        let found = clock - millis(steady);
        let jumped = self.known.is_none_or(|known| found < known - Self::TOLERANCE);
        let due = steady.saturating_sub(self.last_check) >= Self::AT_LEAST_EVERY;
        // Forward as well: it may jump back to where it was.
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
    fn a_watch_is_suspicious_at_first_of_jumps_back_and_once_a_minute() {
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
