use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes one thread. Ringing before the thread sleeps is not lost.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unparker(Arc<OnceLock<Thread>>);

impl Unparker {
    /// The calling thread is the one to wake.
    pub(crate) fn register(&self) {
        // Set once, by the thread that the bell was made for.
        let _ = self.0.set(thread::current());
    }

    /// On the thread that listens: sleeps until it rings, at most so long.
    pub(crate) fn park(timeout: Duration) {
        thread::park_timeout(timeout);
    }

    pub(crate) fn unpark(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}

/// The bells of a source's two threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unparkers {
    /// The polling thread's.
    pub(crate) poller: Unparker,
    /// The committing thread's.
    pub(crate) committer: Unparker,
}
