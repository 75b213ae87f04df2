use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// One generation of the subscription to one partition. It ends once and for all.
#[derive(Debug)]
pub(crate) struct Line {
    number: u64,
    ended: AtomicBool,
    /// For its session: there is room, or something to tell the broker.
    bell: Notify,
}

impl Line {
    pub(super) const fn new(number: u64) -> Self {
        Self { number, ended: AtomicBool::new(false), bell: Notify::const_new() }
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

    pub(super) fn ring(&self) {
        self.bell.notify_one();
    }

    pub(super) async fn rung(&self) {
        self.bell.notified().await;
    }
}
