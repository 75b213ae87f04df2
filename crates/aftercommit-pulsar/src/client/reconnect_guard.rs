use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pulsar::executor::{Delay, ExecutorKind, Interval, JoinHandle};
use pulsar::{Executor, TokioExecutor};
use tokio::time::{Instant, interval_at, sleep_until};

use super::tasks::{Task, Tasks};

tokio::task_local! {
    /// Set in the tasks that the library starts.
    static IN_LIBRARY_TASK: ();
}

/// Keeps the library from reconnecting behind our back.
///
/// Its consumers subscribe anew by themselves when a connection ends or the broker closes them, silently: deliveries of
/// before would be settled on another subscription, and a topic or subscription that was deleted would be made again.
/// Every request and every connection waits in one of the library's tasks for an answer *or a delay of its executor*. From
/// [`arm`](Self::hold) on, these delays are over at once, so that the attempt fails before it is answered, and the
/// consumer's stream tells us. What our own tasks wait for has its time as before.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReconnectGuard {
    armed: Arc<AtomicBool>,
    tasks: Tasks,
}

impl ReconnectGuard {
    /// From now on, nothing is connected or subscribed by the library itself.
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

    /// Without the tick at the beginning, at which a connection would be asked whether it is there.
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

    /// Whether a delay of a minute is over when it is first looked at, in a task of the library.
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
    async fn a_held_leash_lets_the_library_wait_for_nothing_and_us_for_everything() {
        let guard = ReconnectGuard::default();
        assert!(!expires_immediately(&guard).await);
        guard.arm();
        assert!(expires_immediately(&guard).await);
        assert!(guard.delay(Duration::from_secs(60)).now_or_never().is_none());
    }
}
