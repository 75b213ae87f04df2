//! Limits how many messages an instance handles per period.

use std::num::NonZeroU32;
use std::time::Duration;

use aftercommit_core::ConfigError;
use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};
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

/// The clock of the timers, which tests can pause.
#[derive(Clone)]
struct TokioClock;

impl Clock for TokioClock {
    type Instant = std::time::Instant;

    fn now(&self) -> Self::Instant {
        Instant::now().into_std()
    }
}

/// The mutex serves the lanes in order.
pub(crate) struct Limiter(
    Mutex<RateLimiter<NotKeyed, InMemoryState, TokioClock, NoOpMiddleware<std::time::Instant>>>,
);

impl Limiter {
    pub(crate) fn new(limit: RateLimit) -> Result<Self, ConfigError> {
        let RateLimit { messages, per } = limit;
        let interval = per.checked_div(messages).filter(|interval| *interval <= MAX_INTERVAL);
        let quota = interval.and_then(Quota::with_period).ok_or_else(|| ConfigError::Invalid {
            what: "the rate limit",
            reason: format!("{messages} per {per:?} is out of range; use from one message per minute to one per nanosecond"),
        })?;
        let burst =
            u32::try_from(limit.messages_in(BURST)).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        Ok(Self(Mutex::new(RateLimiter::direct_with_clock(quota.allow_burst(burst), TokioClock))))
    }

    /// If this is cancelled, the permits that it has taken are unused.
    pub(crate) async fn acquire(&self, messages: usize) {
        let limiter = self.0.lock().await;
        for _ in 0..messages {
            while let Err(denied) = limiter.check() {
                sleep_until(denied.earliest_possible().into()).await;
            }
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
