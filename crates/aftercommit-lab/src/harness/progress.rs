//! Signs of life: a run is never silent for long, also while one of its processes is.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, interval_at};

use crate::Watch;

/// How long a run says nothing at most.
const EVERY: Duration = Duration::from_secs(3);

/// What a run is doing now.
#[derive(Default)]
pub(super) struct Pulse {
    doing: Mutex<&'static str>,
    deliveries: AtomicU64,
}

impl Pulse {
    /// What is done from now on.
    pub(super) fn doing(&self, what: &'static str) {
        *self.doing.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }

    /// How many deliveries there were so far.
    pub(super) fn delivered(&self, deliveries: u64) {
        self.deliveries.store(deliveries, Ordering::Relaxed);
    }

    /// Does it to its end, and says every few seconds that it goes on.
    ///
    /// Cancel safe where `doing` is.
    pub(super) async fn beside<T>(&self, watch: &dyn Watch, doing: impl Future<Output = T>) -> T {
        let mut doing = std::pin::pin!(doing);
        let start = Instant::now();
        let mut beats = interval_at(start + EVERY, EVERY);
        loop {
            tokio::select! {
                biased;
                done = &mut doing => return done,
                _ = beats.tick() => {
                    let what = *self.doing.lock().unwrap_or_else(PoisonError::into_inner);
                    let (deliveries, seconds) = (self.deliveries.load(Ordering::Relaxed), start.elapsed().as_secs());
                    watch.step(&format!("still {what} after {seconds} s, {deliveries} deliveries so far"));
                }
            }
        }
    }
}
