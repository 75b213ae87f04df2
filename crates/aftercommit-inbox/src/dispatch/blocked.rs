//! Keys that are blocked.
//!
//! Where the retry policy [blocks keys](aftercommit_core::RetryPolicy::blocking_keys), a message that failed keeps its place:
//! whatever comes after it of its key stands in line behind it, from the same batch, from the queue, from the source. Nothing in a
//! line is settled. When the connection has ended it is void, and all of it comes again in order.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::{Delivery, Message};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::metrics::{BlockedKey, Metrics};

/// How often a lane looks whether what it keeps in line is still ours. A partition that moves waits for what is out.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a lane takes from, each with the time at which it came.
pub(super) type Queue = VecDeque<(Instant, Delivery)>;

/// The blocked keys of one lane: those of the batch that it works on, and those that it laid down in the dispatch.
#[derive(Debug, Default)]
pub(crate) struct Blocked(HashMap<Box<[u8]>, KeyQueue>);

#[derive(Debug)]
struct KeyQueue {
    until: Until,
    deliveries: VecDeque<Delivery>,
    _counted: BlockedKey,
}

/// What a key waits for.
#[derive(Clone, Debug)]
pub(crate) enum Until {
    /// The next attempt of the first in line.
    Due(Instant),
    /// The dead letter of a message that was given up.
    DeadLettered(Weak<DeadLetterGuard>),
    /// The end of the consumer, which gives everything back.
    Stopped,
}

/// A message on its way to the dead letters. Whatever comes of it, its key goes on when this is dropped.
#[derive(Debug)]
pub(crate) struct DeadLetterGuard(pub(super) Arc<Notify>);

impl Drop for DeadLetterGuard {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl KeyQueue {
    /// Those of one connection are lost together, and the oldest is in front.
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

    /// Puts a delivery in the place that its message had, if that is void.
    fn replace_lost(&mut self, delivery: Delivery) -> Option<Delivery> {
        let is_original = |old: &&mut Delivery| old.is_lost() && is_same(&old.message, &delivery.message);
        let Some(original) = self.deliveries.iter_mut().find(is_original) else { return Some(delivery) };
        *original = delivery;
        None
    }

    /// Puts its deliveries before everything that is queued.
    fn requeue(self, queue: &mut Queue) {
        // A queue is in the order of age, so they are as old as what they come before.
        let at = queue.front().map_or_else(Instant::now, |(at, _)| *at);
        for delivery in self.deliveries.into_iter().rev() {
            queue.push_front((at, delivery));
        }
    }
}

/// Whether the broker hands out the same message again. Its headers may say so and differ.
fn is_same(old: &Message, new: &Message) -> bool {
    (&old.id, &old.body, &old.event_type) == (&new.id, &new.body, &new.event_type)
}

impl Blocked {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a message has to stand in line.
    pub(crate) fn has(&self, message: &Message) -> bool {
        // Nearly always nothing is blocked, and then nothing shall be hashed.
        !self.0.is_empty() && message.key.as_deref().is_some_and(|key| self.has_key(key))
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    /// Blocks a key, unless it is blocked already, and puts deliveries at the end of its line.
    pub(crate) fn block(&mut self, key: &[u8], until: Until, deliveries: Vec<Delivery>, metrics: &Metrics) {
        let held = self.0.entry(key.into()).or_insert_with(|| KeyQueue {
            until,
            deliveries: VecDeque::new(),
            _counted: metrics.key_blocked(),
        });
        held.deliveries.extend(deliveries);
    }

    /// Takes over what a lane kept in line. What was queued of the same keys meanwhile goes behind that.
    pub(super) fn merge(&mut self, blocked_keys: &mut Self, queue: &mut Queue) {
        self.0.extend(blocked_keys.0.drain());
        let queued = std::mem::take(queue).into_iter();
        queue.extend(queued.filter_map(|(at, delivery)| Some((at, self.hold(delivery)?))));
    }

    /// Puts a delivery at the end of its key's line. One whose key is not blocked is answered.
    pub(super) fn hold(&mut self, delivery: Delivery) -> Option<Delivery> {
        if !self.has(&delivery.message) {
            return Some(delivery);
        }
        let held = delivery.message.key.as_deref().and_then(|key| self.0.get_mut(key));
        let Some(held) = held else { return Some(delivery) };
        held.deliveries.push_back(delivery);
        None
    }

    /// Ends the lines of keys that may go on. Answers when to look again.
    pub(super) fn unblock(&mut self, queue: &mut Queue) -> Option<Instant> {
        if self.0.is_empty() {
            return None;
        }
        let now = Instant::now();
        for (_, held) in self.0.extract_if(|_, held| held.can_unblock(now)) {
            held.requeue(queue);
        }
        let next =
            self.0.values().map(|held| held.due().unwrap_or(now + CHECK_INTERVAL).min(now + CHECK_INTERVAL));
        next.min()
    }

    /// Ends the line of a delivery's key if its first place is void. A delivery that has its place there again is not answered.
    ///
    /// Others in line may be of other connections, or not know of their loss yet: some sources learn of each by the redelivery.
    pub(super) fn unblock_if_lost(&mut self, delivery: Delivery, queue: &mut Queue) -> Option<Delivery> {
        if !self.has(&delivery.message) {
            return Some(delivery);
        }
        let key =
            delivery.message.key.as_deref().filter(|key| self.0.get(*key).is_some_and(KeyQueue::is_lost));
        let Some(mut held) = key.and_then(|key| self.0.remove(key)) else { return Some(delivery) };
        let rest = held.replace_lost(delivery);
        held.requeue(queue);
        rest
    }

    /// Everything in line, in order for each key.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Delivery> {
        self.0.drain().flat_map(|(_, held)| held.deliveries)
    }

    /// How many deliveries stand in line.
    pub(super) fn delivery_count(&self) -> usize {
        let is_live = |delivery: &&Delivery| !delivery.is_lost();
        self.0.values().map(|held| held.deliveries.iter().filter(is_live).count()).sum()
    }

    /// When the next key goes on by itself.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().filter_map(KeyQueue::due).min()
    }
}

#[cfg(test)]
mod tests;
