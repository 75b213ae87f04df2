use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes one thread. A wake-up sent before the thread parks is not lost.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unparker(Arc<OnceLock<Thread>>);

impl Unparker {
    /// Registers the calling thread as the one to wake. Only the first call has an effect.
    pub(crate) fn register(&self) {
        let _ = self.0.set(thread::current());
    }

    /// Parks the calling thread until it is unparked or the timeout elapses.
    pub(crate) fn park(timeout: Duration) {
        thread::park_timeout(timeout);
    }

    pub(crate) fn unpark(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}

/// The unparkers of a source's two threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unparkers {
    /// Woken when the client has events, a slot is freed or a delivery of a revoked partition finishes.
    pub(crate) poller: Unparker,
    /// Woken when there is something to commit or load.
    pub(crate) committer: Unparker,
}
