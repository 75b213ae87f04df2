//! The backoff between polls of an idle queue.

use std::time::Duration;

use tokio::sync::watch;

/// The interval after a message was found. It doubles with each empty poll.
const FIRST: Duration = Duration::from_millis(20);

/// A change that the storage reports ends the wait early. Others are found only by polling.
pub(super) struct PollBackoff {
    changes: watch::Receiver<u64>,
    next: Duration,
}

impl PollBackoff {
    pub(super) const fn new(changes: watch::Receiver<u64>) -> Self {
        Self { changes, next: FIRST }
    }

    /// Call before each poll, so that a change between the poll and the wait is not missed.
    pub(super) fn begin_poll(&mut self) {
        self.changes.mark_unchanged();
    }

    /// Resets the backoff.
    pub(super) const fn found(&mut self) {
        self.next = FIRST;
    }

    /// Waits for a change since the last poll, or for the current interval.
    pub(super) async fn wait(&mut self, longest: Duration) {
        let backoff = self.next.min(longest);
        self.next = (self.next * 2).min(longest);
        // A timeout and a change both lead to another poll. The sender lives as long as the storage.
        drop(tokio::time::timeout(backoff, self.changes.changed()).await);
    }
}

#[cfg(test)]
mod tests;
