//! When the poller runs its next query.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::review::ReplayRequest;

/// The longest time until an instance notices another's rows, or a replay.
pub(super) const MAX_INTERVAL: Duration = Duration::from_millis(500);
/// The same while the source has no rows to run. It coincides with the poll for pauses.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// Lets lanes advance the poller's next query.
#[derive(Default)]
pub(crate) struct Schedule {
    pub(super) next: watch::Sender<Option<Instant>>,
    pub(super) has_new_gap: AtomicBool,
    pub(super) replay: Mutex<Option<ReplayRequest>>,
}

impl Schedule {
    pub(crate) fn poll_within(&self, delay: Duration) {
        self.poll_by(Instant::now() + delay.clamp(MIN_INTERVAL, MAX_INTERVAL));
    }

    pub(super) fn poll_by(&self, at: Instant) {
        self.next.send_if_modified(|next| {
            let is_earlier = next.is_none_or(|next| at < next);
            if is_earlier {
                *next = Some(at);
            }
            is_earlier
        });
    }

    /// Most gaps close within milliseconds, so the search for closed ones starts at its shortest interval.
    pub(crate) fn gap_stored(&self) {
        self.has_new_gap.store(true, Ordering::Release);
        self.poll_within(MIN_INTERVAL);
    }
}
