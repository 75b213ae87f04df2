//! Orders the consumer's acknowledgements against the end of their generation.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{RwLock, RwLockReadGuard};

/// Every acknowledgement either is refused or ends before [`drained`](Self::drained) returns.
#[derive(Debug, Default)]
pub(super) struct InFlightAcks {
    is_closed: AtomicBool,
    /// Each acknowledgement in flight holds a read lock.
    lock: RwLock<()>,
}

impl InFlightAcks {
    /// Registers an acknowledgement until the guard is dropped. `None` after [`close`](Self::close).
    pub(super) fn begin(&self) -> Option<RwLockReadGuard<'_, ()>> {
        // Only `drained` contends for the lock. The flag is read under it, so that `drained` cannot come in between.
        self.lock.try_read().ok().filter(|_| !self.is_closed())
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Waits for the acknowledgements that began before [`close`](Self::close), which must have been called. Cancel safe.
    pub(super) async fn drained(&self) {
        drop(self.lock.write().await);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn close_waits_for_earlier_acks_and_refuses_later_ones() {
        let acks = InFlightAcks::default();
        let (first, second) = (acks.begin().unwrap(), acks.begin().unwrap());
        acks.close();
        assert!(acks.begin().is_none());

        let mut drained = pin!(acks.drained());
        for ack in [first, second] {
            assert!(drained.as_mut().now_or_never().is_none());
            assert!(acks.begin().is_none());
            drop(ack);
        }
        assert!(drained.now_or_never().is_some());
        assert!(acks.begin().is_none());
    }
}
