//! The deliveries that wait in the client for a time or an event.
//!
//! A hold may block a key. That key's later deliveries then wait in it, whether they were in the same batch, queued or not yet
//! received. All are unacknowledged, so after a reconnect they are lost and the broker redelivers them in order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::driver::DeliveryId;
use aftercommit_core::driver::key_rule::keyless_partition;
use aftercommit_core::{Delivery, Message};
use tokio::time::Instant;

use super::amount::Amount;
use super::breaker::Breaker;
use super::queues::{Queues, key_of};
use crate::dispatch::DeadLetterGuard;
use crate::failures::StoredRow;
use crate::metrics::BlockedKey;

/// How often held deliveries are checked for loss. A partition rebalance waits until they are dropped.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a hold waits for.
pub(crate) enum Until {
    Due(Instant),
    /// Its turn to probe, or the closing of the circuit breaker. It has waited since this time.
    Probe(Instant),
    /// The end of dead-lettering its key's previous message.
    DeadLettered(Weak<DeadLetterGuard>),
}

pub(super) struct Hold {
    pub(super) key: Option<(Arc<[u8]>, BlockedKey)>,
    pub(super) until: Until,
    pub(super) deliveries: VecDeque<Delivery>,
}

/// The deliveries that wait behind held ones of their keys.
pub(crate) struct HeldBehind {
    pub(crate) messages: usize,
    /// The oldest of the held ones.
    pub(crate) blocker: DeliveryId,
    pub(crate) message: Arc<Message>,
    pub(crate) is_keyless: bool,
}

#[derive(Default)]
pub(super) struct Holds {
    by_key: BTreeMap<Arc<[u8]>, Hold>,
    others: Vec<Hold>,
    next_check: Option<Instant>,
}

impl Hold {
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.key.as_ref().map(|(key, _)| &**key)
    }

    /// Deliveries of one connection are lost together, so the oldest decides. A dead letter is older still, and ends its own hold.
    fn is_lost(&self) -> bool {
        !matches!(self.until, Until::DeadLettered(_))
            && self.deliveries.front().is_some_and(Delivery::is_lost)
    }
}

/// Whether `new` is a redelivery of `old`. Headers are ignored, because a redelivery may change them.
fn is_same(old: &Message, new: &Message) -> bool {
    (&old.id, &old.body, &old.event_type) == (&new.id, &new.body, &new.event_type)
}

impl Holds {
    /// Adds a hold, and moves its key's queued deliveries behind it. No lane may have that key.
    pub(super) fn insert(&mut self, mut hold: Hold, queues: &mut Queues, now: Instant) {
        self.check_by(if let Until::Due(due) = hold.until { due.min(now + CHECK_INTERVAL) } else { now });
        let Some((key, _)) = &hold.key else { return self.others.push(hold) };
        debug_assert!(!self.by_key.contains_key(key), "a job ran although its key was held");
        hold.deliveries.extend(queues.remove(key));
        self.by_key.insert(Arc::clone(key), hold);
    }

    /// Keeps a delivery if its key is blocked, and returns it otherwise.
    pub(super) fn append(&mut self, delivery: Delivery) -> Option<Delivery> {
        let Some(hold) = key_of(&delivery).and_then(|key| self.by_key.get_mut(key)) else {
            return Some(delivery);
        };
        hold.deliveries.push_back(delivery);
        None
    }

    pub(super) const fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    pub(super) fn check_by(&mut self, at: Instant) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
    }

    /// The delivery that has waited longest for its turn.
    pub(super) fn next_probe(&self) -> Option<DeliveryId> {
        let probes = self.all().filter_map(|hold| match hold.until {
            Until::Probe(since) => Some((since, hold.deliveries.front()?.id())),
            _ => None,
        });
        probes.min().map(|(_, delivery)| delivery)
    }

    /// Removes the holds that are over or lost, and that of the next probe if it is due.
    pub(super) fn take_ended(&mut self, breaker: &mut Breaker, now: Instant) -> Vec<Delivery> {
        let oldest = self.next_probe();
        let probe = oldest.filter(|delivery| breaker.grant_probe(*delivery, now));
        let is_over = |hold: &Hold| match &hold.until {
            _ if hold.is_lost() => true,
            Until::Due(due) => *due <= now,
            Until::Probe(_) => !breaker.is_open() || hold.deliveries.front().map(Delivery::id) == probe,
            Until::DeadLettered(guard) => guard.strong_count() == 0,
        };
        let keys = self.by_key.extract_if(.., |_, hold| is_over(hold)).map(|(_, hold)| hold);
        let others = self.others.extract_if(.., |hold| is_over(hold));
        let ended = others.chain(keys).flat_map(|hold| hold.deliveries).collect();
        let loss_check = self.all().next().map(|_| now + CHECK_INTERVAL);
        self.next_check =
            [loss_check, self.next_due(), oldest.map(|_| breaker.next_probe())].into_iter().flatten().min();
        ended
    }

    /// Ends the hold of a new delivery's key if its first delivery is lost. Returns the new one, unless it has replaced its original.
    ///
    /// The other held deliveries are kept. They may belong to other connections, or to a source that detects each loss only by its
    /// redelivery.
    pub(super) fn end_if_lost(
        &mut self,
        new: Delivery,
        queues: &mut Queues,
        now: Instant,
    ) -> Option<Delivery> {
        let key = key_of(&new).filter(|key| self.by_key.get(*key).is_some_and(Hold::is_lost));
        let Some(mut hold) = key.and_then(|key| self.by_key.remove(key)) else { return Some(new) };
        let mut rest = None;
        match hold.deliveries.iter_mut().find(|old| old.is_lost() && is_same(&old.message, &new.message)) {
            Some(original) => *original = new,
            None => rest = Some(new),
        }
        queues.push_front(hold.deliveries, now);
        rest
    }

    /// Removes all deliveries, in order within each key.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Delivery> {
        let Self { by_key, others, .. } = std::mem::take(self);
        others.into_iter().chain(by_key.into_values()).flat_map(|hold| hold.deliveries)
    }

    pub(super) fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        self.all().flat_map(|hold| &hold.deliveries)
    }

    /// The number and the size of the deliveries that are not lost.
    pub(super) fn size(&self) -> Amount {
        let live = self.deliveries().filter(|delivery| !delivery.is_lost());
        live.fold(Amount::default(), |sum, delivery| sum.plus_one(delivery.message.size()))
    }

    /// Stored rows are left out, because the database reports those.
    pub(super) fn held_behind(&self) -> Option<HeldBehind> {
        let blocking = self.by_key.iter().filter_map(|(key, hold)| {
            let first = hold.deliveries.front().filter(|first| StoredRow::of(first).is_none())?;
            (hold.deliveries.len() > 1).then_some((key, first, hold.deliveries.len() - 1))
        });
        let (key, oldest, _) = blocking.clone().min_by_key(|(_, first, _)| first.id())?;
        Some(HeldBehind {
            messages: blocking.map(|(_, _, behind)| behind).sum(),
            blocker: oldest.id(),
            message: Arc::clone(&oldest.message),
            is_keyless: keyless_partition(key).is_some(),
        })
    }

    /// The earliest time at which a delay ends.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.all().filter_map(|hold| if let Until::Due(due) = hold.until { Some(due) } else { None }).min()
    }

    fn all(&self) -> impl Iterator<Item = &Hold> {
        self.by_key.values().chain(&self.others)
    }
}

#[cfg(test)]
mod tests;
