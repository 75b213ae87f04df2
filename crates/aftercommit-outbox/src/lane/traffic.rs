//! Adapts the poll interval to the traffic.
//!
//! Only the lane that has claimed the latest new event polls quickly, and the lanes share each slower poll. So more lanes do not mean more
//! polls.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::store::Claimed;

const MIN_INTERVAL: Duration = Duration::from_millis(5);

/// The interval is one part in this many of the time since the last event.
const IDLE_RATIO: u32 = 10;

/// A lane rests for this many times the duration of a slow poll.
const REST_RATIO: u32 = 2;

/// The longest rest, and the default interval of an idle relay.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// One lane's view. The lanes of a relay have clones.
#[derive(Clone, Default)]
pub(crate) struct Traffic {
    /// When any lane last finished a batch with a new event.
    latest: Arc<Mutex<Option<Instant>>>,
    own: Option<Instant>,
    /// When any lane last ended its wait in order to poll.
    polled_at: Arc<Mutex<Option<Instant>>>,
}

impl Traffic {
    /// An event that is claimed again has been backing off, and says nothing about the producers.
    pub(crate) fn is_in(events: &[Claimed]) -> bool {
        events.iter().any(|event| event.claims <= 1)
    }

    pub(crate) fn record(&mut self) {
        self.own = Some(Instant::now());
        *self.latest.lock() = self.own;
    }

    /// Waits until no lane has polled for `interval`, and records this lane's poll. Cancel safe.
    pub(crate) async fn wait_for_poll(&self, interval: Duration) {
        while let Some(due) = self.try_poll(interval) {
            tokio::time::sleep_until(due).await;
        }
    }

    /// Returns when to try again, if a lane has polled within `interval`.
    fn try_poll(&self, interval: Duration) -> Option<Instant> {
        let now = Instant::now();
        let mut polled_at = self.polled_at.lock();
        let due = polled_at.map(|at| at + interval).filter(|due| *due > now);
        if due.is_none() {
            *polled_at = Some(now);
        }
        due
    }

    /// Returns the time until the next poll, or `None` if this lane need not poll quickly.
    pub(crate) fn interval(&self) -> Option<Duration> {
        let idle_for = self.own.filter(|_| self.own == *self.latest.lock())?.elapsed();
        Some((idle_for / IDLE_RATIO).max(MIN_INTERVAL))
    }
}

/// Returns how long a lane neither polls nor takes a wake-up, after an empty poll that `took` this long. Blocked events or an old
/// snapshot make polls slow, and frequent wake-ups would then keep the database busy.
pub(crate) fn rest_after(took: Duration) -> Option<Duration> {
    (took > MIN_INTERVAL).then(|| (took * REST_RATIO).min(IDLE_INTERVAL))
}
