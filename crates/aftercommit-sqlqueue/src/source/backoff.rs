//! How long a source waits before it looks again.

use std::time::Duration;

use tokio::sync::watch;

/// The pause after something came; it doubles while nothing does.
const FIRST: Duration = Duration::from_millis(20);

/// Ends early at a change of this process. Those of other processes are found by looking.
pub(super) struct PollBackoff {
    changes: watch::Receiver<u64>,
    next: Duration,
}

impl PollBackoff {
    pub(super) const fn new(changes: watch::Receiver<u64>) -> Self {
        Self { changes, next: FIRST }
    }

    /// To be called before each look, so that no change falls between the look and the wait.
    pub(super) fn begin_poll(&mut self) {
        self.changes.mark_unchanged();
    }

    /// Something came, so more may.
    pub(super) const fn found(&mut self) {
        self.next = FIRST;
    }

    /// Waits for a change since the last look, or for as long as the pause has grown.
    pub(super) async fn wait(&mut self, longest: Duration) {
        let backoff = self.next.min(longest);
        self.next = (self.next * 2).min(longest);
        // Whether time passed or something changed, it is looked again; the sender lives as long as the file.
        drop(tokio::time::timeout(backoff, self.changes.changed()).await);
    }
}

#[cfg(test)]
mod tests;
