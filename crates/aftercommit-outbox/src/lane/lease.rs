//! Tracks and renews the lease on a claimed batch.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::relay::retrying_store::RetryingStore;
use crate::store::Token;

/// The local view of a lease. It starts before the claim is sent, so it expires earlier than the database's lease.
pub(crate) struct Lease {
    started: Instant,
    duration: Duration,
    /// The time of the last renewal, in milliseconds after `started`.
    renewed: AtomicU64,
}

impl Lease {
    /// Call before the claim.
    pub(crate) fn begin(duration: Duration) -> Self {
        Self { started: Instant::now(), duration, renewed: AtomicU64::new(0) }
    }

    /// This also detects that the process was paused.
    pub(crate) fn has_expired(&self) -> bool {
        let renewed = Duration::from_millis(self.renewed.load(Ordering::Relaxed));
        self.started.elapsed() > renewed + self.duration
    }

    /// Records a renewal that was requested `age` after the start.
    pub(crate) fn renewed_at(&self, age: Duration) {
        self.renewed.store(u64::try_from(age.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// Renews a lease while events are in flight.
pub(crate) struct Renewal<'a> {
    lease: &'a Lease,
    /// `None` once another relay has taken over any of the events.
    due: Option<Instant>,
}

impl<'a> Renewal<'a> {
    pub(crate) fn of(lease: &'a Lease) -> Self {
        Self { lease, due: Some(lease.started + lease.duration / 3) }
    }

    /// Renews the lease on `events` each time a third of it has passed. It is not extended after an error or a
    /// takeover.
    pub(crate) async fn renew<'e>(
        &mut self,
        store: &RetryingStore,
        token: &Token,
        events: impl FnOnce() -> Vec<&'e str>,
    ) {
        let now = Instant::now();
        if self.due.is_none_or(|due| now < due) {
            return;
        }
        let lease = self.lease;
        let ids = events();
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
    async fn lease_also_expires_by_the_local_clock() {
        let second = Duration::from_secs(1);
        let lease = Lease::begin(60 * second);
        tokio::time::advance(60 * second).await;
        assert!(!lease.has_expired());
        tokio::time::advance(second).await;
        assert!(lease.has_expired());
        lease.renewed_at(30 * second);
        assert!(!lease.has_expired());
    }
}
