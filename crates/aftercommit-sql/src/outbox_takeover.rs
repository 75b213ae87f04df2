//! Ends the leases of relays whose process has ended. A relay's heartbeat has the id of its [lock](crate::liveness).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use aftercommit_core::StoreError;
use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_outbox::driver::Token;
use parking_lot::Mutex;

use crate::executor::{Database, OutboxExecutor};
use crate::liveness::{Liveness, LockId};
use crate::{facts, outbox_routes};

/// A search reads every unpublished event. The second finds a claim whose commit was in flight during the first.
const SEARCHES: u8 = 2;

#[derive(Default)]
pub(crate) struct RelayTakeover {
    liveness: Liveness,
    /// Whether the last poll found no event that is due, not even a leased one.
    is_idle: AtomicBool,
    /// How often the events of each ended relay were searched for, by its id and the number of its last heartbeat.
    searches: Mutex<HashMap<(String, u64), u8>>,
}

impl RelayTakeover {
    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Relaxed);
    }

    pub(crate) async fn record_heartbeat(
        &self,
        db: &dyn Database,
        heartbeat: &RelayHeartbeat,
    ) -> Result<(), StoreError> {
        let lock = if heartbeat.has_stopped { None } else { self.liveness.own(db).await };
        facts::record_relay(db, heartbeat, lock).await
    }

    /// Returns the number of events that it has freed.
    pub(crate) async fn release_abandoned(&self, outbox: &dyn OutboxExecutor) -> Result<usize, StoreError> {
        if self.is_idle.load(Relaxed) {
            return Ok(0);
        }
        let db = outbox.database();
        let relays = facts::relay_locks(db).await?;
        let ended = self.liveness.ended(db, relays.iter().map(|(_, lock)| *lock).collect()).await?;
        let mut events = 0;
        for relay in self.to_search(relays, &ended) {
            events += outbox_routes::end_leases(outbox, &Token::prefix_of(&relay.0)).await?;
            *self.searches.lock().entry(relay).or_default() += 1;
        }
        Ok(events)
    }

    fn to_search(&self, relays: Vec<(RelayHeartbeat, LockId)>, ended: &[LockId]) -> Vec<(String, u64)> {
        let ended = relays.into_iter().filter(|(_, lock)| ended.contains(lock));
        let mut ended: Vec<_> = ended.map(|(relay, _)| (relay.id, relay.number)).collect();
        let mut searches = self.searches.lock();
        searches.retain(|relay, _| ended.contains(relay));
        ended.retain(|relay| searches.get(relay).is_none_or(|count| *count < SEARCHES));
        ended
    }
}
