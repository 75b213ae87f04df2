//! Periodic progress messages, so that a slow run does not look stuck.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, interval_at};

use crate::Watch;

const INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Progress {
    activity: Mutex<&'static str>,
    deliveries: AtomicU64,
}

impl Progress {
    pub(super) fn set_activity(&self, what: &'static str) {
        *self.activity.lock() = what;
    }

    /// Sets the total number of deliveries so far.
    pub(super) fn delivered(&self, deliveries: u64) {
        self.deliveries.store(deliveries, Ordering::Relaxed);
    }

    /// Runs `task`, and reports the current activity at each interval. Cancel safe if `task` is.
    pub(super) async fn report_during<T>(&self, watch: &dyn Watch, task: impl Future<Output = T>) -> T {
        let mut task = std::pin::pin!(task);
        let start = Instant::now();
        let mut ticks = interval_at(start + INTERVAL, INTERVAL);
        loop {
            tokio::select! {
                biased;
                done = &mut task => return done,
                _ = ticks.tick() => {
                    let what = *self.activity.lock();
                    let (deliveries, seconds) = (self.deliveries.load(Ordering::Relaxed), start.elapsed().as_secs());
                    watch.step(&format!("still {what} after {seconds} s, {deliveries} deliveries so far"));
                }
            }
        }
    }
}
