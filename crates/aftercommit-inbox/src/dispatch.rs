//! Shares the [`Scheduler`] between tasks: supplies the time, and wakes the lanes.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Delivery;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::scheduler::{Scheduler, Take};

pub(crate) struct Dispatch {
    scheduler: Mutex<Scheduler>,
    lanes: Vec<Notify>,
}

/// Keeps a key held while its message is dead-lettered. Dropping it ends the hold, whatever the result.
#[derive(Debug)]
pub(crate) struct DeadLetterGuard(pub(crate) Arc<Dispatch>);

impl Drop for DeadLetterGuard {
    fn drop(&mut self) {
        self.0.update(Scheduler::check_holds);
    }
}

impl Dispatch {
    pub(crate) fn new(scheduler: Scheduler, lanes: usize) -> Self {
        Self { scheduler: Mutex::new(scheduler), lanes: (0..lanes).map(|_| Notify::new()).collect() }
    }

    pub(crate) const fn lanes(&self) -> usize {
        self.lanes.len()
    }

    /// Passes an event to the scheduler, and wakes a lane if that leaves work for one.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut Scheduler, Instant) -> T) -> T {
        let mut scheduler = self.lock();
        let result = event(&mut scheduler, Instant::now());
        self.wake(scheduler);
        result
    }

    /// For queries, and for events that need no time and make no message runnable.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Scheduler> {
        self.scheduler.lock()
    }

    pub(crate) fn push(&self, deliveries: impl IntoIterator<Item = Delivery>) {
        self.update(|scheduler, now| scheduler.push(deliveries, now));
    }

    pub(crate) fn put_back(&self, deliveries: Vec<Delivery>) {
        self.update(|scheduler, now| scheduler.put_back(deliveries, now));
    }

    /// Waits for a lane's next batch. Returns `None` once closed, even if deliveries remain.
    pub(crate) async fn take(&self, lane: usize, max: usize, max_wait: Duration) -> Option<Vec<Delivery>> {
        loop {
            let timer = {
                let mut scheduler = self.lock();
                match scheduler.take(lane, max, max_wait, Instant::now()) {
                    Take::Batch(batch) => {
                        self.wake(scheduler);
                        return Some(batch);
                    }
                    Take::Wait(timer) => timer,
                    Take::Closed => return None,
                }
            };
            let woken = self.lanes[lane].notified();
            match timer {
                Some(at) => drop(tokio::time::timeout_at(at, woken).await),
                None => woken.await,
            }
        }
    }

    pub(crate) fn close(&self) -> Vec<Delivery> {
        let left = self.lock().close();
        self.lanes.iter().for_each(Notify::notify_one);
        left
    }

    fn wake(&self, mut scheduler: MutexGuard<'_, Scheduler>) {
        if let Some(lane) = scheduler.lane_to_wake() {
            drop(scheduler);
            self.lanes[lane].notify_one();
        }
    }
}

impl std::fmt::Debug for Dispatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dispatch").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
