use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pulsar::executor::{Delay, ExecutorKind, Interval, JoinHandle};
use pulsar::{Executor, TokioExecutor};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The delay that the library requests before it recreates a producer, and for nothing else.
const RECREATE_DELAY: Duration = Duration::from_millis(100);
/// The delay that it gets instead. By then the producer is closed, and the library gives up.
const BLOCKING_DELAY: Duration = Duration::from_secs(5);

/// An executor that detects and prevents the library's attempt to recreate a producer and resend unconfirmed messages.
///
/// The library does this when the connection is lost, the broker closes the producer, or the broker fails to store
/// *one* message. It resends everything in flight, although the broker may have stored it and detects duplicates only
/// if deduplication is enabled. A deleted topic would be recreated too.
#[derive(Clone, Debug, Default)]
pub(super) struct ResendGuard {
    armed: Arc<AtomicBool>,
    pub(super) tripped: CancellationToken,
}

impl ResendGuard {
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
