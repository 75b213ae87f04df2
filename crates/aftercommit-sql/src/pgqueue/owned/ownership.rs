//! What an ordered source knows of its lease on the queue, and of the messages that it has delivered under that lease.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use aftercommit_queue::{Lease, Token};
use tokio::time::Instant;
use uuid::Uuid;

/// An owner without messages leaves the queue after this long, and so needs no renewals while it is idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Ownership {
    visibility: Duration,
    /// The last id: the id of the source's lock, six bytes that identify the source, and a counter.
    last_id: [u8; 16],
    current: Option<Current>,
    /// Deliveries were lost, and the source has yet to be told.
    has_loss: bool,
}

struct Current {
    id: String,
    renewed_at: Instant,
    /// When a message was last delivered or settled.
    used_at: Instant,
    in_flight: HashMap<i64, Token>,
    /// When a delivery was found to have been dropped without a settlement.
    dropped_at: Option<Instant>,
}

/// What is due for the ownership with this id.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Renew(String),
    Leave(String),
}

impl Ownership {
    pub(super) fn new(visibility: Duration) -> Self {
        Self { visibility, last_id: Uuid::new_v4().into_bytes(), current: None, has_loss: false }
    }

    /// Each attempt has its own id, so that a late statement of an earlier ownership changes nothing.
    pub(super) fn next_id(&mut self, lock: Option<[u8; 8]>) -> String {
        let [.., high, low] = self.last_id;
        let counter = u16::from_be_bytes([high, low]).wrapping_add(1);
        self.last_id[..8].copy_from_slice(&lock.unwrap_or_default());
        self.last_id[14..].copy_from_slice(&counter.to_be_bytes());
        hex::encode(self.last_id)
    }

    /// `now` precedes the statement that has acquired the queue.
    pub(super) fn begin(&mut self, id: String, now: Instant) {
        self.current =
            Some(Current { id, renewed_at: now, used_at: now, in_flight: HashMap::new(), dropped_at: None });
    }

    pub(super) fn id(&self) -> Option<String> {
        self.current.as_ref().map(|current| current.id.clone())
    }

    pub(super) fn is(&self, id: &str) -> bool {
        self.current.as_ref().is_some_and(|current| current.id == id)
    }

    /// Ends the ownership if it still has this id.
    pub(super) fn lose(&mut self, id: &str) {
        let lost = self.current.take_if(|current| current.id == id);
        self.has_loss |= lost.is_some_and(|lost| !lost.in_flight.is_empty());
    }

    /// The source must mark all its deliveries as lost before it gets them again, or it could skip some and handle later ones.
    pub(super) const fn take_loss(&mut self) -> bool {
        std::mem::replace(&mut self.has_loss, false)
    }

    /// Whether a message is in flight although the source no longer `holds` it. The queue then waits for as long as a lease lasts, and
    /// continues with its oldest message.
    pub(super) fn has_dropped(&mut self, holds: &[i64], now: Instant) -> bool {
        let Some(current) = &mut self.current else { return false };
        let holds: HashSet<&i64> = holds.iter().collect();
        if current.in_flight.keys().all(|position| holds.contains(position)) {
            current.dropped_at = None;
            return false;
        }
        let has_expired = now >= *current.dropped_at.get_or_insert(now) + self.visibility;
        if has_expired {
            self.current = None;
            self.has_loss = true;
        }
        !has_expired
    }

    pub(super) fn positions(&self) -> Vec<i64> {
        self.current.iter().flat_map(|current| current.in_flight.keys().copied()).collect()
    }

    pub(super) fn leases(&self) -> Vec<Lease> {
        let in_flight = self.current.iter().flat_map(|current| &current.in_flight);
        in_flight.map(|(&position, &token)| Lease { position, token }).collect()
    }

    pub(super) fn holds(&self, lease: &Lease) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| current.in_flight.get(&lease.position) == Some(&lease.token))
    }

    /// Returns the id and the positions of those leases that are held, if there are any.
    pub(super) fn held_of(&self, leases: &[Lease]) -> Option<(String, Vec<i64>)> {
        let positions: Vec<i64> =
            leases.iter().filter(|lease| self.holds(lease)).map(|lease| lease.position).collect();
        self.id().filter(|_| !positions.is_empty()).map(|id| (id, positions))
    }

    pub(super) fn deliver(&mut self, positions: impl Iterator<Item = i64>, token: Token, now: Instant) {
        let Some(current) = &mut self.current else { return };
        for position in positions {
            current.in_flight.insert(position, token);
            current.used_at = now;
        }
    }

    pub(super) fn settle(&mut self, positions: &[i64], now: Instant) {
        let Some(current) = &mut self.current else { return };
        for position in positions {
            current.in_flight.remove(position);
        }
        current.used_at = now;
    }

    pub(super) fn duty(&self, may_leave: bool, now: Instant) -> Option<Duty> {
        let current = self.current.as_ref()?;
        let is_idle = current.in_flight.is_empty() && now >= current.used_at + IDLE_TIMEOUT;
        if is_idle && may_leave {
            return Some(Duty::Leave(current.id.clone()));
        }
        (now >= current.renewed_at + self.visibility / 3).then(|| Duty::Renew(current.id.clone()))
    }

    /// `began` precedes the statement.
    pub(super) fn record_renewal(&mut self, id: &str, began: Instant) {
        if let Some(current) = self.current.as_mut().filter(|current| current.id == id) {
            current.renewed_at = began;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VISIBILITY: Duration = Duration::from_secs(9);
    const TOKEN: Token = [1; 16];

    fn with_two_messages(now: Instant) -> (Ownership, String) {
        let mut ownership = Ownership::new(VISIBILITY);
        let id = ownership.next_id(None);
        ownership.begin(id.clone(), now);
        ownership.deliver([1, 2].into_iter(), TOKEN, now);
        (ownership, id)
    }

    #[test]
    fn owner_renews_while_it_has_messages_and_leaves_when_it_is_idle() {
        let now = Instant::now();
        let (mut ownership, id) = with_two_messages(now);
        let later = now + VISIBILITY / 3;
        assert_eq!(ownership.duty(true, now + IDLE_TIMEOUT), None);
        assert_eq!(ownership.duty(true, later), Some(Duty::Renew(id.clone())));
        ownership.record_renewal(&id, later);
        ownership.settle(&[1, 2], later);
        assert_eq!(ownership.duty(false, later + IDLE_TIMEOUT), None);
        assert_eq!(ownership.duty(true, later + IDLE_TIMEOUT), Some(Duty::Leave(id.clone())));
        ownership.lose(&id);
        assert!(!ownership.take_loss(), "no delivery was in flight");
    }

    #[test]
    fn dropped_delivery_ends_all_deliveries_after_a_lease() {
        let now = Instant::now();
        let (mut ownership, _) = with_two_messages(now);
        assert!(!ownership.has_dropped(&[1, 2, 3], now));
        assert!(ownership.has_dropped(&[2], now) && !ownership.take_loss());
        assert!(!ownership.has_dropped(&[2], now + VISIBILITY) && ownership.take_loss());
        assert!(!ownership.holds(&Lease { position: 2, token: TOKEN }));
    }

    #[test]
    fn late_result_of_an_earlier_ownership_changes_nothing() {
        let now = Instant::now();
        let (mut ownership, earlier) = with_two_messages(now);
        ownership.lose(&earlier);
        let id = ownership.next_id(Some([8; 8]));
        assert!(id != earlier && id[16..28] == earlier[16..28]);
        ownership.begin(id.clone(), now);
        ownership.lose(&earlier);
        assert!(ownership.is(&id));
    }
}
