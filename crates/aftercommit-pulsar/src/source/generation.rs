use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// One generation of the subscription to one partition. Once ended, it is never reused.
#[derive(Debug)]
pub(crate) struct Generation {
    number: u64,
    /// The partition's name. The failure table stores its hash, so it must be the same in all instances.
    pub(crate) partition: String,
    ended: AtomicBool,
    /// Wakes the session when the buffer has room or there are settlements to flush.
    wake_up: Notify,
}

impl Generation {
    pub(super) fn new(number: u64, partition: &str) -> Self {
        Self {
            number,
            partition: partition.to_owned(),
            ended: AtomicBool::new(false),
            wake_up: Notify::const_new(),
        }
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub(super) fn wake(&self) {
        self.wake_up.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.wake_up.notified().await;
    }
}
