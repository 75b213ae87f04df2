use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes one thread. Ringing before the thread sleeps is not lost.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bell(Arc<OnceLock<Thread>>);

impl Bell {
    /// The calling thread is the one to wake.
    pub(crate) fn listen(&self) {
        // Set once, by the thread that the bell was made for.
        let _ = self.0.set(thread::current());
    }

    /// On the thread that listens: sleeps until it rings, at most so long.
    pub(crate) fn sleep(most: Duration) {
        thread::park_timeout(most);
    }

    pub(crate) fn ring(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}

/// The bells of a source's two threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bells {
    /// The polling thread's.
    pub(crate) room: Bell,
    /// The committing thread's.
    pub(crate) news: Bell,
}
