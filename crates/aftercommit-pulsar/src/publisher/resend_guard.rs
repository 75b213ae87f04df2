use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pulsar::executor::{Delay, ExecutorKind, Interval, JoinHandle};
use pulsar::{Executor, TokioExecutor};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// What the library waits for before it makes a producer anew, and for nothing else.
const RECREATE_DELAY: Duration = Duration::from_millis(100);
/// How long it has to wait then: by that time the producer is closed, and the library gives up.
const BLOCKING_DELAY: Duration = Duration::from_secs(5);

/// Tells when the library is about to make its producer anew and to send again what was not answered, and does not let it.
///
/// It does so when the connection ends, when the broker closes the producer, and when it fails to store *one* message: all that
/// are open are sent again, though the broker may have kept them, and knows copies only where deduplication is on. A topic
/// that was deleted would be made again, too.
#[derive(Clone, Debug, Default)]
pub(super) struct ResendGuard {
    armed: Arc<AtomicBool>,
    pub(super) tripped: CancellationToken,
}

impl ResendGuard {
    /// From now on.
    pub(super) fn arm(&self) {
        self.armed.store(true, Ordering::Release);
    }
}

impl Executor for ResendGuard {
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) -> Result<(), ()> {
        TokioExecutor.spawn(task)
    }

    fn spawn_blocking<F, R>(&self, work: F) -> JoinHandle<R>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        TokioExecutor.spawn_blocking(work)
    }

    fn interval(&self, period: Duration) -> Interval {
        TokioExecutor.interval(period)
    }

    fn delay(&self, time: Duration) -> Delay {
        if time == RECREATE_DELAY && self.armed.load(Ordering::Acquire) {
            self.tripped.cancel();
            return Delay::Tokio(sleep(BLOCKING_DELAY));
        }
        Delay::Tokio(sleep(time))
    }

    fn kind(&self) -> ExecutorKind {
        ExecutorKind::Tokio
    }
}
