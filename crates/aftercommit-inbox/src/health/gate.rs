//! Tracks the tasks that are paused by an outage, and reports them to the health check.

use aftercommit_core::Signal;
use tokio::sync::watch;

/// Counts paused tasks, such as lanes waiting for the database. The gate is closed and its signal down while there are
/// any.
#[derive(Clone, Debug)]
pub(crate) struct Gate {
    waiting: watch::Sender<usize>,
    signal: Signal,
}

impl Gate {
    pub(crate) fn new(part: &'static str) -> Self {
        Self { waiting: watch::Sender::new(0), signal: Signal::up(part) }
    }

    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Closes the gate until the returned guard is dropped.
    pub(crate) fn pause(&self, reason: &str) -> Paused {
        // Under the lock, so that dropping the last other guard cannot set the signal up in between.
        self.waiting.send_modify(|waiting| {
            *waiting += 1;
            self.signal.set_down(reason);
        });
        Paused(self.clone())
    }

    /// Waits until no task is paused.
    pub(crate) async fn opened(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.waiting.subscribe().wait_for(|waiting| *waiting == 0).await;
    }
}

/// Keeps a [`Gate`] closed.
#[derive(Debug)]
#[must_use]
pub(crate) struct Paused(Gate);

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.waiting.send_modify(|waiting| {
            *waiting -= 1;
            if *waiting == 0 {
                self.0.signal.set_up();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn signal_agrees_with_the_gate_under_concurrent_pauses() {
        let gate = Gate::new("database");
        let pause_and_resume = |gate: &Gate| {
            for _ in 0..50_000 {
                let paused = gate.pause("unavailable");
                assert!(!gate.signal.is_up(), "up although a task is paused");
                drop(paused);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| pause_and_resume(&gate));
            }
        });
        assert!(gate.signal.is_up());
    }

    #[tokio::test]
    async fn gate_opens_when_the_last_lane_resumes() {
        let gate = Gate::new("database");
        let first = gate.pause("unavailable");
        let second = gate.pause("unavailable");
        assert!(gate.opened().now_or_never().is_none());
        drop(first);
        assert!(gate.opened().now_or_never().is_none());
        assert_eq!(gate.signal().reason().as_deref(), Some("unavailable"));
        drop(second);
        gate.opened().await;
        assert!(gate.signal().is_up());
    }
}
