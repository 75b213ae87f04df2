//! The simulated server: its state behind one lock, and a notification of changes.

pub(crate) mod activity;
pub(crate) mod assignment;
pub(crate) mod broken;
pub(crate) mod clock;
pub(crate) mod partition;
pub(crate) mod queue;
pub(crate) mod state;
pub(crate) mod subscriber;

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::server::state::State;

pub(crate) const PRODUCT: &str = "memory";

pub(crate) struct Server {
    state: Mutex<State>,
    changed: Notify,
}

impl Server {
    pub(crate) fn new(state: State) -> Self {
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.sync_clock();
        state
    }

    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut State) -> T) -> T {
        let result = update(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Calls `poll` now and after each change, until it returns `Some`.
    pub(crate) async fn until<T>(&self, poll: impl FnMut(&mut State) -> Option<T> + Send) -> T {
        self.until_or_at(Duration::MAX, poll).await
    }

    /// Like [`until`](Self::until), but also polls at `deadline` on the broker's clock.
    pub(crate) async fn until_or_at<T>(
        &self,
        deadline: Duration,
        mut poll: impl FnMut(&mut State) -> Option<T> + Send,
    ) -> T {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            // Register before polling, so that no change is missed between the poll and the wait.
            changed.as_mut().enable();
            let (found, wait) = {
                let mut state = self.lock();
                (poll(&mut state), state.real_time_until_next(deadline))
            };
            match (found, wait) {
                (Some(found), _) => return found,
                (None, None) => changed.await,
                // Poll again after either a change or the timeout.
                (None, Some(wait)) => drop(timeout(wait, changed).await),
            }
        }
    }
}

/// Yields to the executor once, without needing tokio's runtime.
pub(crate) async fn yield_once() {
    let mut yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}
