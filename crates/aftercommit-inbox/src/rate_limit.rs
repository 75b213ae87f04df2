//! Limits how many messages an instance handles per period.

use std::time::Duration;

use aftercommit_core::ConfigError;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The messages of this period may start at once. Timers fire late, so exact spacing would stay below the rate.
const BURST: Duration = Duration::from_millis(20);

/// A lane holds its delivery while it waits for all other lanes, and brokers time deliveries out.
const MAX_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct RateLimit {
    pub(crate) messages: u32,
    pub(crate) per: Duration,
}

impl RateLimit {
    /// At least 1.
    pub(crate) fn messages_in(self, time: Duration) -> usize {
        let messages = time.as_nanos() * u128::from(self.messages) / self.per.as_nanos().max(1);
        usize::try_from(messages).unwrap_or(usize::MAX).max(1)
    }
}

/// The generic cell rate algorithm, on tokio's clock, which tests can pause.
pub(crate) struct Limiter {
    interval: Duration,
    /// How long before its turn a message may start.
    tolerance: Duration,
    /// The next message's turn. The mutex serves the lanes in order.
    next_turn: Mutex<Instant>,
}

impl Limiter {
    pub(crate) fn new(limit: RateLimit) -> Result<Self, ConfigError> {
        let RateLimit { messages, per } = limit;
        let allowed = Duration::from_nanos(1)..=MAX_INTERVAL;
        let interval = per.checked_div(messages).filter(|interval| allowed.contains(interval));
        let interval = interval.ok_or_else(|| ConfigError::Invalid {
            what: "the rate limit",
            reason: format!("{messages} per {per:?} is out of range; use from one message per minute to one per nanosecond"),
        })?;
        let burst = u32::try_from(limit.messages_in(BURST)).unwrap_or(1);
        Ok(Self { interval, tolerance: interval * (burst - 1), next_turn: Mutex::new(Instant::now()) })
    }

    /// If this is cancelled, the permits that it has taken are unused.
    pub(crate) async fn acquire(&self, messages: usize) {
        let mut next_turn = self.next_turn.lock().await;
        for _ in 0..messages {
            let is_early = *next_turn > Instant::now() + self.tolerance;
            if is_early {
                sleep_until(*next_turn - self.tolerance).await;
            }
            *next_turn = Instant::now().max(*next_turn) + self.interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn lanes_share_the_rate_and_idle_time_earns_no_burst() {
        for (messages, expected) in [(10, 9900), (5000, 9980)] {
            let limiter = Limiter::new(RateLimit { messages, per: SECOND }).unwrap();
            tokio::time::sleep(SECOND * 3600).await;
            let start = Instant::now();
            join_all((0..10).map(|_| limiter.acquire(messages as usize))).await;
            assert_eq!(start.elapsed().as_millis(), expected);
        }
    }

    #[test]
    fn rates_out_of_range_are_refused() {
        for (messages, per) in [(0, SECOND), (1, Duration::ZERO), (1, SECOND * 61), (u32::MAX, Duration::MAX)]
        {
            assert!(Limiter::new(RateLimit { messages, per }).is_err(), "{messages} per {per:?}");
        }
    }
}
