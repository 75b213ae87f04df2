use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio_util::sync::CancellationToken;

use crate::ack_window::{AckWindow, Entry};

/// The longest time that a thread blocks.
pub(super) const IDLE: Duration = Duration::from_millis(50);

/// The settled offsets, shared between the workers and the committing thread.
#[derive(Debug, Default)]
pub(super) struct Settled {
    state: Mutex<State>,
    news: Condvar,
}

#[derive(Debug, Default)]
struct State {
    ack_window: AckWindow,
    closed: bool,
}

impl Settled {
    pub(super) fn deliver(&self, offset: i64, sent_at: u64) {
        self.state.lock().ack_window.deliver(offset, sent_at);
    }

    pub(super) fn settle(&self, offset: i64) {
        if self.state.lock().ack_window.settle(offset) {
            self.news.notify_one();
        }
    }

    /// Signals that there will be no more deliveries.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.news.notify_one();
    }

    /// The entries that a commit may cover now: empty after a timeout, `None` at the end.
    pub(super) fn wait(&self, done: &CancellationToken) -> Option<Vec<Entry>> {
        let mut state = self.state.lock();
        let mut covered = state.ack_window.take();
        if covered.is_empty() {
            if done.is_cancelled() || state.closed {
                return None;
            }
            self.news.wait_for(&mut state, IDLE);
            covered = state.ack_window.take();
        }
        Some(covered)
    }
}
