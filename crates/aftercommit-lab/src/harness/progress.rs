//! Signs of life: a run is never silent for long, also while one of its processes is.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, interval_at};

use crate::Watch;

/// How long a run says nothing at most.
const INTERVAL: Duration = Duration::from_secs(3);

/// What a run is task now.
#[derive(Default)]
pub(super) struct Progress {
    activity: Mutex<&'static str>,
    deliveries: AtomicU64,
}

impl Progress {
    /// What is done from now on.
    pub(super) fn set_activity(&self, what: &'static str) {
        *self.activity.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }

    /// How many deliveries there were so far.
    pub(super) fn delivered(&self, deliveries: u64) {
        self.deliveries.store(deliveries, Ordering::Relaxed);
    }

    /// Does it to its end, and says every few seconds that it goes on.
    ///
    /// Cancel safe where `task` is.
    pub(super) async fn report_during<T>(&self, watch: &dyn Watch, task: impl Future<Output = T>) -> T {
        let mut task = std::pin::pin!(task);
        let start = Instant::now();
        let mut ticks = interval_at(start + INTERVAL, INTERVAL);
        loop {
            tokio::select! {
                biased;
                done = &mut task => return done,
                _ = ticks.tick() => {
                    let what = *self.activity.lock().unwrap_or_else(PoisonError::into_inner);
                    let (deliveries, seconds) = (self.deliveries.load(Ordering::Relaxed), start.elapsed().as_secs());
                    watch.step(&format!("still {what} after {seconds} s, {deliveries} deliveries so far"));
                }
            }
        }
    }
}
