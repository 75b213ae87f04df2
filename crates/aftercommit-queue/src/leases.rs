//! Tracks the leases that a source holds.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::storage::{Claimed, Lease, Token};

/// A claim waits until the prefetch divided by this is free.
const CLAIMS_PER_PREFETCH: usize = 8;

/// How long it waits for each further slot. The deliveries in flight may all be waiting for something else.
const NEXT_SLOT_TIMEOUT: Duration = Duration::from_millis(5);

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

    /// Waits for more free slots while few are free and settlements keep freeing them. Cancel safe.
    ///
    /// Each claim costs a commit, and an ordered one reads all of the queue's leases, however few messages it takes.
    pub(crate) async fn gather_slots(&self) {
        while self.free_slots() < self.prefetch / CLAIMS_PER_PREFETCH {
            if timeout(NEXT_SLOT_TIMEOUT, self.wait_for_slot()).await.is_err() {
                return;
            }
        }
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

#[cfg(test)]
mod tests {
    use aftercommit_core::Message;
    use tokio::time::sleep;

    use super::*;

    const TOKEN: Token = [0; 16];

    fn all_slots_taken() -> Leases {
        let leases = Leases::new(80, Duration::from_secs(30), false);
        let claimed = |position| Claimed { position, is_redelivery: false, message: Message::default() };
        leases.put(TOKEN, (0..80).map(claimed).collect());
        leases
    }

    #[tokio::test(start_paused = true)]
    async fn claim_waits_for_more_slots_while_they_are_being_freed() {
        let leases = all_slots_taken();
        let settle = async {
            for position in 0..80 {
                leases.remove(Lease { position, token: TOKEN });
                sleep(Duration::from_millis(2)).await;
            }
        };
        let gather = async {
            leases.gather_slots().await;
            leases.free_slots()
        };
        let ((), gathered) = tokio::join!(settle, gather);
        assert_eq!(gathered, 10);

        let start = Instant::now();
        leases.gather_slots().await;
        assert_eq!(start.elapsed(), Duration::ZERO, "enough slots are free");
    }

    #[tokio::test(start_paused = true)]
    async fn last_slot_is_used_while_the_others_stay_taken() {
        let leases = all_slots_taken();
        leases.remove(Lease { position: 0, token: TOKEN });
        timeout(2 * NEXT_SLOT_TIMEOUT, leases.gather_slots()).await.unwrap();
        assert_eq!(leases.free_slots(), 1);
    }
}
