//! Keeps the library's tasks from hanging the runtime's shutdown.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;

pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tasks of one client, whose futures are dropped together.
///
/// A runtime that shuts down drops its tasks one by one while others still run. If the library's writer is dropped
/// first, its consumer sends to a closed channel in a loop that never yields (seen with 6.9.1), and the runtime waits
/// for it forever at full CPU load. So the future of a dropped task is kept until the last task is gone.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    running: usize,
    dropped: Vec<Task>,
}

impl std::fmt::Debug for Tasks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tasks").field("running", &self.0.lock().running).finish_non_exhaustive()
    }
}

impl Tasks {
    pub(super) fn track(&self, task: Task) -> TrackedTask {
        self.0.lock().running += 1;
        TrackedTask { task: Some(task), tasks: self.clone() }
    }
}

pub(super) struct TrackedTask {
    task: Option<Task>,
    tasks: Tasks,
}

impl Future for TrackedTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let tracked = self.get_mut();
        if let Some(task) = &mut tracked.task {
            ready!(task.as_mut().poll(context));
            tracked.task = None;
        }
        Poll::Ready(())
    }
}

impl Drop for TrackedTask {
    fn drop(&mut self) {
        let mut state = self.tasks.0.lock();
        state.running -= 1;
        state.dropped.extend(self.task.take());
        let finished = if state.running == 0 { std::mem::take(&mut state.dropped) } else { Vec::new() };
        // Release the lock first: dropping a future may spawn another task.
        drop(state);
        drop(finished);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::{Duration, Instant};

    use tokio::sync::oneshot;

    use super::*;

    /// Whether the runtime drops one task's future while another task runs for up to `timeout`.
    fn is_dropped_while_another_runs(timeout: Duration, wrap: impl Fn(Task) -> Task) -> bool {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let (mut sender, receiver) = oneshot::channel::<()>();
        let (report, reported) = mpsc::channel();
        runtime.spawn(wrap(Box::pin(async move { drop(receiver.await) })));
        let (begin, begun) = mpsc::channel();
        runtime.spawn(wrap(Box::pin(async move {
            begin.send(()).unwrap();
            // Never yields, like the library's consumer.
            let end = Instant::now() + timeout;
            while !sender.is_closed() && Instant::now() < end {}
            report.send(sender.is_closed()).unwrap();
            sender.closed().await;
        })));
        begun.recv().unwrap();
        drop(runtime);
        reported.recv().unwrap()
    }

    #[test]
    fn tracked_future_is_dropped_only_after_the_other_tasks_stop() {
        assert!(
            is_dropped_while_another_runs(Duration::from_secs(60), |task| task),
            "without tracking, the runtime must drop the future, or this test proves nothing"
        );
        let tasks = Tasks::default();
        let timeout = Duration::from_millis(500);
        assert!(!is_dropped_while_another_runs(timeout, |task| Box::pin(tasks.track(task))));
        let state = tasks.0.lock();
        assert_eq!((state.running, state.dropped.len()), (0, 0));
    }
}
