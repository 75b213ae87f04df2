//! Stops implicit reconnects without forking the library, and so depends on its implementation. After upgrading it, run the
//! tests for cut connections, unloaded topics and broker restarts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pulsar::executor::{Delay, ExecutorKind, Interval, JoinHandle};
use pulsar::{Executor, TokioExecutor};
use tokio::time::{Instant, interval_at, sleep_until};

use super::tasks::{Task, Tasks};

tokio::task_local! {
    /// Set in the tasks that the library spawns.
    static IN_LIBRARY_TASK: ();
}

/// An executor that stops the library from reconnecting implicitly.
///
/// The library's consumers silently resubscribe when a connection is lost or the broker closes them. Earlier deliveries
/// would then be settled on a different subscription, and a deleted topic or subscription would be recreated.
///
/// In the library's tasks, every request and connection attempt races against a delay from the executor. After
/// [`arm`](Self::arm), those delays expire immediately, so the attempt times out and the consumer's stream reports
/// the error. Delays in this crate's own tasks are unaffected.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReconnectGuard {
    armed: Arc<AtomicBool>,
    tasks: Tasks,
}

impl ReconnectGuard {
    /// Makes every later connection attempt or request in the library's tasks fail.
    pub(crate) fn arm(&self) {
        self.armed.store(true, Ordering::Release);
    }

    fn blocks_delay(&self) -> bool {
        self.armed.load(Ordering::Acquire) && IN_LIBRARY_TASK.try_with(|&()| ()).is_ok()
    }
}

impl Executor for ReconnectGuard {
    fn spawn(&self, task: Task) -> Result<(), ()> {
        TokioExecutor.spawn(Box::pin(IN_LIBRARY_TASK.scope((), self.tasks.track(task))))
    }

    fn spawn_blocking<F, R>(&self, work: F) -> JoinHandle<R>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        TokioExecutor.spawn_blocking(work)
    }

    /// Skips the immediate first tick, on which the library would ping the connection.
    fn interval(&self, period: Duration) -> Interval {
        Interval::Tokio(interval_at(Instant::now() + period, period))
    }

    fn delay(&self, time: Duration) -> Delay {
        let now = Instant::now();
        let long_ago = || now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        Delay::Tokio(sleep_until(if self.blocks_delay() { long_ago() } else { now + time }))
    }

    fn kind(&self) -> ExecutorKind {
        ExecutorKind::Tokio
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    /// Whether a one-minute delay in a library task has expired at its first poll.
    async fn expires_immediately(guard: &ReconnectGuard) -> bool {
        let (report, reported) = oneshot::channel();
        let inside = guard.clone();
        let task = async move {
            let _ = report.send(inside.delay(Duration::from_secs(60)).now_or_never().is_some());
        };
        guard.spawn(Box::pin(task)).unwrap();
        reported.await.unwrap()
    }

    #[tokio::test]
    async fn armed_guard_expires_delays_only_in_library_tasks() {
        let guard = ReconnectGuard::default();
        assert!(!expires_immediately(&guard).await);
        guard.arm();
        assert!(expires_immediately(&guard).await);
        assert!(guard.delay(Duration::from_secs(60)).now_or_never().is_none());
    }
}
