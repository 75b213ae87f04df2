//! Tracks the leases that a source holds.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::storage::{Claimed, Lease, Token};

/// The lease of one delivery.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    lease: Lease,
    lost: Arc<AtomicBool>,
}

impl Held {
    pub(crate) const fn lease(&self) -> Lease {
        self.lease
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Acquire)
    }
}

struct InFlight {
    token: Token,
    lost: Arc<AtomicBool>,
    /// Set when the acker was dropped: the lease is no longer renewed, and its slot is freed when it expires.
    ends: Option<Instant>,
}

/// The leases of one source, by position.
pub(crate) struct Leases {
    prefetch: usize,
    visibility: Duration,
    /// A scan of dead letters drops the deliveries that it skips, and must not receive them again.
    renews_abandoned: bool,
    in_flight: Mutex<HashMap<i64, InFlight>>,
    free_slots: Notify,
    closed: AtomicBool,
}

impl Leases {
    pub(crate) fn new(prefetch: usize, visibility: Duration, renews_abandoned: bool) -> Self {
        let in_flight = Mutex::default();
        let free_slots = Notify::new();
        Self { prefetch, visibility, renews_abandoned, in_flight, free_slots, closed: AtomicBool::new(false) }
    }

    /// How many more messages may be claimed.
    pub(crate) fn free_slots(&self) -> usize {
        self.prefetch.saturating_sub(self.in_flight.lock().len())
    }

    pub(crate) async fn wait_for_slot(&self) {
        self.free_slots.notified().await;
    }

    /// Ends a [`wait_for_slot`](Self::wait_for_slot), because the memory budget has room again.
    pub(crate) fn wake(&self) {
        self.free_slots.notify_one();
    }

    /// Adds claimed messages. An earlier lease on the same message is marked as lost.
    pub(crate) fn put(&self, token: Token, claims: Vec<Claimed>) -> Vec<(Held, Claimed)> {
        let mut in_flight = self.in_flight.lock();
        let put = claims.into_iter().map(|claimed| {
            let lease = Lease { position: claimed.position, token };
            let lost = Arc::new(AtomicBool::new(false));
            let entry = InFlight { token: lease.token, lost: Arc::clone(&lost), ends: None };
            if let Some(before) = in_flight.insert(lease.position, entry) {
                before.lost.store(true, Ordering::Relaxed);
            }
            (Held { lease, lost }, claimed)
        });
        put.collect()
    }

    pub(crate) fn to_renew(&self) -> Vec<Lease> {
        let in_flight = self.in_flight.lock();
        let active = in_flight.iter().filter(|(_, entry)| entry.ends.is_none());
        active.map(|(&position, entry)| Lease { position, token: entry.token }).collect()
    }

    /// All unsettled leases, including abandoned ones.
    pub(crate) fn all(&self) -> Vec<Lease> {
        let in_flight = self.in_flight.lock();
        in_flight.iter().map(|(&position, entry)| Lease { position, token: entry.token }).collect()
    }

    /// Removes these leases and marks them as lost.
    pub(crate) fn lose(&self, mut lost: Vec<Lease>) {
        // The latest first, so that a consumer that skips a lost delivery also skips those after it.
        lost.sort_unstable_by_key(|lease| lease.position);
        for lease in lost.iter().rev() {
            self.remove_with(*lease, |entry| entry.lost.store(true, Ordering::Release));
        }
    }

    pub(crate) fn remove(&self, lease: Lease) {
        self.remove_with(lease, |_| {});
    }

    fn remove_with(&self, lease: Lease, last: impl FnOnce(&InFlight)) {
        let mut in_flight = self.in_flight.lock();
        if in_flight.get(&lease.position).is_some_and(|entry| entry.token == lease.token)
            && let Some(taken) = in_flight.remove(&lease.position)
        {
            last(&taken);
            self.free_slots.notify_one();
        }
    }

    /// Stops renewing a lease whose acker was dropped.
    pub(crate) fn abandon(&self, lease: Lease) {
        let mut in_flight = self.in_flight.lock();
        if let Some(entry) = in_flight.get_mut(&lease.position).filter(|entry| entry.token == lease.token) {
            entry.ends = (!self.renews_abandoned).then(|| Instant::now() + self.visibility);
        }
    }

    /// Frees the slots of abandoned leases that have expired.
    pub(crate) fn expire_abandoned(&self) {
        let now = Instant::now();
        let mut in_flight = self.in_flight.lock();
        let before = in_flight.len();
        in_flight.retain(|_, entry| entry.ends.is_none_or(|ends| ends > now));
        if in_flight.len() < before {
            self.free_slots.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}
