//! The library's tasks at the end of the runtime.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

/// What the library has its executor run.
pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tasks of one client, which end together.
///
/// A runtime that ends drops its tasks one after another, while some still run. Where the library's writer goes first, its
/// consumer sends to a closed channel again and again without ever waiting (seen with 6.9.1): it never ends, and the runtime
/// waits for it with a processor at full load. So what is in a task that was dropped stays until the last one is gone.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    running: usize,
    dropped: Vec<Task>,
}

impl std::fmt::Debug for Tasks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tasks").field("there", &self.lock().running).finish_non_exhaustive()
    }
}

impl Tasks {
    pub(super) fn track(&self, task: Task) -> TrackedTask {
        self.lock().running += 1;
        TrackedTask { task: Some(task), tasks: self.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One task.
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
        let mut state = self.tasks.lock();
        state.running -= 1;
        state.dropped.extend(self.task.take());
        let finished = if state.running == 0 { std::mem::take(&mut state.dropped) } else { Vec::new() };
        // A task that is dropped may start another one.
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

    /// Whether the runtime drops what one task holds while another one runs, for so long at most.
    fn is_dropped_beside_a_running_one(timeout: Duration, wrap: impl Fn(Task) -> Task) -> bool {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let (mut sender, receiver) = oneshot::channel::<()>();
        let (report, reported) = mpsc::channel();
        runtime.spawn(wrap(Box::pin(async move { drop(receiver.await) })));
        let (begin, begun) = mpsc::channel();
        runtime.spawn(wrap(Box::pin(async move {
            begin.send(()).unwrap();
            // Never waits, as the library's consumer does not.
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
    fn what_a_task_holds_outlives_the_others() {
        assert!(
            is_dropped_beside_a_running_one(Duration::from_secs(60), |task| task),
            "a runtime that does not drop it tells nothing"
        );
        let tasks = Tasks::default();
        let timeout = Duration::from_millis(500);
        assert!(!is_dropped_beside_a_running_one(timeout, |task| Box::pin(tasks.track(task))));
        let state = tasks.lock();
        assert_eq!((state.running, state.dropped.len()), (0, 0));
    }
}
