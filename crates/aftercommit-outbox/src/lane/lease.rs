//! What a lane holds, and until when.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::relay::retrying_store::RetryingStore;
use crate::store::{OutboxStore, Token};

/// A lease as this process knows it: by its own clock, from before the database was asked. It ends here first.
pub(crate) struct Lease {
    started: Instant,
    duration: Duration,
    /// When it was last renewed, in milliseconds after it began.
    renewed: AtomicU64,
}

impl Lease {
    /// Before the claim.
    pub(crate) fn begin(duration: Duration) -> Self {
        Self { started: Instant::now(), duration, renewed: AtomicU64::new(0) }
    }

    /// Whether it lasts for at least so long from now. A process that stood still learns here that it did.
    pub(crate) fn covers(&self, time: Duration) -> bool {
        let renewed = Duration::from_millis(self.renewed.load(Ordering::Relaxed));
        self.started.elapsed() + time <= renewed + self.duration
    }

    /// Notes a renewal that was asked for at this age.
    pub(crate) fn renewed_at(&self, age: Duration) {
        self.renewed.store(u64::try_from(age.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// Keeps a lease from ending while there are events without an answer.
pub(crate) struct Renewal<'a> {
    lease: &'a Lease,
    /// `None`: another relay has some of them.
    due: Option<Instant>,
}

impl<'a> Renewal<'a> {
    pub(crate) fn of(lease: &'a Lease) -> Self {
        Self { lease, due: Some(lease.started + lease.duration / 3) }
    }

    /// Renews the lease on these events when a third of it has passed. If that fails, or finds that another relay has them, the
    /// lease ends.
    pub(crate) async fn renew<'e, S: OutboxStore>(
        &mut self,
        store: &RetryingStore<S>,
        token: &Token,
        events: impl FnOnce() -> Vec<&'e str>,
    ) {
        let now = Instant::now();
        if self.due.is_none_or(|due| now < due) {
            return;
        }
        let (lease, ids) = (self.lease, events());
        self.due = Some(now + lease.duration / 3);
        match store.observe(store.inner.renew(token, &ids, lease.duration).await) {
            Ok(held) if held == ids.len() => lease.renewed_at(now - lease.started),
            Ok(_) => self.due = None,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_ends_by_the_clock_of_this_process_too() {
        let second = Duration::from_secs(1);
        let lease = Lease::begin(60 * second);
        assert!(lease.covers(60 * second) && !lease.covers(61 * second));
        tokio::time::advance(50 * second).await;
        assert!(lease.covers(10 * second) && !lease.covers(11 * second));
        lease.renewed.store(30_000, Ordering::Relaxed);
        assert!(lease.covers(40 * second) && !lease.covers(41 * second));
    }
}
