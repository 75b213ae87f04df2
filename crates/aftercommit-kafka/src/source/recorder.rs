//! Lets the polling thread record losses without waiting for the database.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    inner: Arc<dyn LossRecorder>,
    runtime: Handle,
}

impl Recorder {
    /// Must be called on the runtime.
    pub(crate) fn new(inner: Arc<dyn LossRecorder>) -> Self {
        Self { inner, runtime: Handle::current() }
    }

    pub(super) fn start(&self, loss: Loss, on_done: impl FnOnce() + Send + 'static) -> Recording {
        let is_done = Arc::new(AtomicBool::new(false));
        let (inner, done) = (Arc::clone(&self.inner), Arc::clone(&is_done));
        let task = self.runtime.spawn(async move {
            inner.record(&[loss]).await;
            done.store(true, Ordering::Release);
            on_done();
        });
        Recording { is_done, task }
    }
}

/// Cancelled on drop. The partition's next owner records the loss, and a late write could restore it after its acknowledgement.
#[derive(Debug)]
pub(super) struct Recording {
    is_done: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Recording {
    pub(super) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.task.abort();
    }
}
