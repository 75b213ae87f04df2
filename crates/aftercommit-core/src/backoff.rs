//! Exponential backoff with jitter.

use std::time::Duration;

use rand::RngExt as _;

use crate::environment;

const FIRST_RECONNECT: Duration = Duration::from_millis(50);
const MAX_RECONNECT: Duration = Duration::from_millis(1500);
/// A connection that lasts this long resets the backoff.
const STABLE_UPTIME: Duration = Duration::from_secs(5);

/// Returns the delay before retry number `step`, counted from 0: `first` doubled at each step, up to `max`.
///
/// The result is reduced by a random amount of up to half, so that lanes and instances that failed together do not retry together.
#[must_use]
pub fn delay(step: u32, first: Duration, max: Duration) -> Duration {
    let full = first.saturating_mul(1_u32.checked_shl(step.min(20)).unwrap_or(u32::MAX)).min(max);
    full.mul_f64(environment::random(|rng| rng.random_range(0.5..=1.0)))
}

/// The delays between attempts to reconnect to a broker: from 50 ms up to 1.5 s, with the jitter of [`delay`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReconnectBackoff {
    step: u32,
}

impl ReconnectBackoff {
    /// Records that a connection was lost after `uptime`.
    ///
    /// The backoff is reset only if the connection lasted at least 5 s. A shorter one counts as a failed attempt.
    pub fn disconnected(&mut self, uptime: Duration) {
        if uptime >= STABLE_UPTIME {
            self.step = 0;
        }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let next = delay(self.step, FIRST_RECONNECT, MAX_RECONNECT);
        self.step = self.step.saturating_add(1);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_stays_between_half_the_first_and_the_maximum() {
        let first = Duration::from_millis(10);
        let max = Duration::from_secs(1);
        for step in [0, 1, 5, 40, u32::MAX] {
            let delay = delay(step, first, max);
            assert!(delay >= first / 2 && delay <= max, "step {step}: {delay:?}");
        }
    }

    #[test]
    fn reconnect_backoff_is_capped_and_resets_after_stable_uptime() {
        let mut backoff = ReconnectBackoff::default();
        assert!(backoff.next_delay() <= FIRST_RECONNECT);
        for _ in 0..10 {
            backoff.disconnected(Duration::ZERO);
            backoff.next_delay();
        }
        let delay = backoff.next_delay();
        assert!(delay > MAX_RECONNECT / 2 - Duration::from_millis(1) && delay <= MAX_RECONNECT, "{delay:?}");
        backoff.disconnected(STABLE_UPTIME);
        assert!(backoff.next_delay() <= FIRST_RECONNECT);
    }
}
