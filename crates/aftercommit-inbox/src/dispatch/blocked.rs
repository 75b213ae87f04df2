//! Blocked keys, which keep a key's order across retries.
//!
//! If the retry policy [blocks keys](aftercommit_core::RetryPolicy::blocking_keys), later deliveries of a failed
//! message's key wait behind it, whether they are in the same batch, queued or not yet received. All of them are
//! unsettled, so after a reconnect they are lost and the broker redelivers them in order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::{Delivery, Message};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::queues::{Queues, key_of};
use crate::metrics::{BlockedKey, Metrics};

/// How often a lane checks its blocked deliveries for loss. A partition rebalance waits until they are dropped.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Blocked keys. Each lane has one set for its current batch, and the dispatch has the rest.
#[derive(Debug, Default)]
pub(crate) struct Blocked(BTreeMap<Box<[u8]>, KeyQueue>);

#[derive(Debug)]
struct KeyQueue {
    until: Until,
    deliveries: VecDeque<Delivery>,
    _counted: BlockedKey,
}

/// What a key waits for.
#[derive(Clone, Debug)]
pub(crate) enum Until {
    /// The next attempt of the first delivery.
    Due(Instant),
    /// The end of dead-lettering the failed message.
    DeadLettered(Weak<DeadLetterGuard>),
    /// The shutdown, which releases all deliveries.
    Stopped,
}

/// Keeps a key blocked while its message is dead-lettered. Dropping it unblocks the key, whatever the result.
#[derive(Debug)]
pub(crate) struct DeadLetterGuard(pub(super) Arc<Notify>);

impl Drop for DeadLetterGuard {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl KeyQueue {
    /// Deliveries of one connection are lost together, so the oldest decides.
    fn is_lost(&self) -> bool {
        self.deliveries.front().is_some_and(Delivery::is_lost)
    }

    fn can_unblock(&self, now: Instant) -> bool {
        let is_over = match &self.until {
            Until::Due(due) => *due <= now,
            Until::DeadLettered(key_guard) => key_guard.strong_count() == 0,
            Until::Stopped => false,
        };
        is_over || self.is_lost()
    }

    const fn due(&self) -> Option<Instant> {
        match self.until {
            Until::Due(due) => Some(due),
            Until::DeadLettered(_) | Until::Stopped => None,
        }
    }

    /// Replaces a lost delivery with its redelivery. Returns the delivery if it replaces none.
    fn replace_lost(&mut self, delivery: Delivery) -> Option<Delivery> {
        let is_original = |old: &&mut Delivery| old.is_lost() && is_same(&old.message, &delivery.message);
        let Some(original) = self.deliveries.iter_mut().find(is_original) else { return Some(delivery) };
        *original = delivery;
        None
    }
}

/// Whether `new` is a redelivery of `old`. Headers are ignored, because a redelivery may change them.
fn is_same(old: &Message, new: &Message) -> bool {
    (&old.id, &old.body, &old.event_type) == (&new.id, &new.body, &new.event_type)
}

impl Blocked {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the key is blocked.
    pub(crate) fn has(&self, key: Option<&[u8]>) -> bool {
        key.is_some_and(|key| self.0.contains_key(key))
    }

    /// Blocks a key, unless it is already blocked, and appends the deliveries to its queue.
    pub(crate) fn block(&mut self, key: &[u8], until: Until, deliveries: Vec<Delivery>, metrics: &Metrics) {
        let held = self.0.entry(key.into()).or_insert_with(|| KeyQueue {
            until,
            deliveries: VecDeque::new(),
            _counted: metrics.key_blocked(),
        });
        held.deliveries.extend(deliveries);
    }

    /// Takes over the keys that a batch blocked, and moves their queued deliveries behind them.
    pub(super) fn merge(&mut self, blocked_keys: &mut Self, queues: &mut Queues) {
        for (key, mut held) in std::mem::take(&mut blocked_keys.0) {
            held.deliveries.extend(queues.remove(&key));
            self.0.insert(key, held);
        }
    }

    /// Holds a delivery if its key is blocked, and returns it otherwise.
    pub(super) fn hold(&mut self, delivery: Delivery) -> Option<Delivery> {
        if !self.has(key_of(&delivery)) {
            return Some(delivery);
        }
        let held = key_of(&delivery).and_then(|key| self.0.get_mut(key));
        let Some(held) = held else { return Some(delivery) };
        held.deliveries.push_back(delivery);
        None
    }

    /// Unblocks the keys that are due or lost. Returns when to check again.
    pub(super) fn unblock(&mut self, queues: &mut Queues) -> Option<Instant> {
        if self.0.is_empty() {
            return None;
        }
        let now = Instant::now();
        for (_, held) in self.0.extract_if(.., |_, held| held.can_unblock(now)) {
            queues.push_front(held.deliveries);
        }
        let next =
            self.0.values().map(|held| held.due().unwrap_or(now + CHECK_INTERVAL).min(now + CHECK_INTERVAL));
        next.min()
    }

    /// Unblocks the delivery's key if its first held delivery is lost. Returns the delivery unless it replaced a lost
    /// one.
    ///
    /// The other held deliveries are kept. They may belong to other connections, or to a source that detects each loss
    /// only by its redelivery.
    pub(super) fn unblock_if_lost(&mut self, delivery: Delivery, queues: &mut Queues) -> Option<Delivery> {
        if !self.has(key_of(&delivery)) {
            return Some(delivery);
        }
        let key = key_of(&delivery).filter(|key| self.0.get(*key).is_some_and(KeyQueue::is_lost));
        let Some(mut held) = key.and_then(|key| self.0.remove(key)) else {
            return Some(delivery);
        };
        let rest = held.replace_lost(delivery);
        queues.push_front(held.deliveries);
        rest
    }

    /// Removes all held deliveries, in order within each key.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Delivery> {
        std::mem::take(&mut self.0).into_values().flat_map(|held| held.deliveries)
    }

    /// The number of held deliveries that are not lost.
    pub(super) fn delivery_count(&self) -> usize {
        self.live().count()
    }

    /// The size of the held deliveries that are not lost.
    pub(super) fn bytes(&self) -> usize {
        self.live().map(|delivery| delivery.message.size()).sum()
    }

    fn live(&self) -> impl Iterator<Item = &Delivery> {
        self.0.values().flat_map(|held| &held.deliveries).filter(|delivery| !delivery.is_lost())
    }

    /// The earliest time at which a key's retry delay ends.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().filter_map(KeyQueue::due).min()
    }
}

#[cfg(test)]
mod tests;
