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

use crate::metrics::{BlockedKey, Measures};

/// How often a lane looks whether what it keeps in line is still ours. A partition that moves waits for what is out.
const LOOK: Duration = Duration::from_secs(1);

/// What a lane takes from, each with the time at which it came.
pub(super) type Queue = VecDeque<(Instant, Delivery)>;

/// The blocked keys of one lane: those of the batch that it works on, and those that it laid down in the dispatch.
#[derive(Debug, Default)]
pub(crate) struct Blocked(HashMap<Box<[u8]>, Line>);

#[derive(Debug)]
struct Line {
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
    Parked(Weak<Parking>),
    /// The end of the consumer, which gives everything back.
    Stopped,
}

/// A message on its way to the dead letters. Whatever comes of it, its key goes on when this is dropped.
#[derive(Debug)]
pub(crate) struct Parking(pub(super) Arc<Notify>);

impl Drop for Parking {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Line {
    /// Those of one connection are lost together, and the oldest is in front.
    fn is_lost(&self) -> bool {
        self.deliveries.front().is_some_and(Delivery::is_lost)
    }

    fn may_go_on(&self, now: Instant) -> bool {
        let is_over = match &self.until {
            Until::Due(due) => *due <= now,
            Until::Parked(parking) => parking.strong_count() == 0,
            Until::Stopped => false,
        };
        is_over || self.is_lost()
    }

    const fn due(&self) -> Option<Instant> {
        match self.until {
            Until::Due(due) => Some(due),
            Until::Parked(_) | Until::Stopped => None,
        }
    }

    /// Puts a delivery in the place that its message had, if that is void.
    fn take_again(&mut self, delivery: Delivery) -> Option<Delivery> {
        let again = |old: &&mut Delivery| old.is_lost() && is_same(&old.message, &delivery.message);
        let Some(place) = self.deliveries.iter_mut().find(again) else { return Some(delivery) };
        *place = delivery;
        None
    }

    /// Puts its deliveries before everything that is queued.
    fn go_on(self, queue: &mut Queue) {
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
    pub(crate) fn block(&mut self, key: &[u8], until: Until, deliveries: Vec<Delivery>, metrics: &Measures) {
        let line = self.0.entry(key.into()).or_insert_with(|| Line {
            until,
            deliveries: VecDeque::new(),
            _counted: metrics.key_blocked(),
        });
        line.deliveries.extend(deliveries);
    }

    /// Takes over what a lane kept in line. What was queued of the same keys meanwhile goes behind that.
    pub(super) fn take_over(&mut self, lines: &mut Self, queue: &mut Queue) {
        self.0.extend(lines.0.drain());
        let queued = std::mem::take(queue).into_iter();
        queue.extend(queued.filter_map(|(at, delivery)| Some((at, self.join(delivery)?))));
    }

    /// Puts a delivery at the end of its key's line. One whose key is not blocked is answered.
    pub(super) fn join(&mut self, delivery: Delivery) -> Option<Delivery> {
        if !self.has(&delivery.message) {
            return Some(delivery);
        }
        let line = delivery.message.key.as_deref().and_then(|key| self.0.get_mut(key));
        let Some(line) = line else { return Some(delivery) };
        line.deliveries.push_back(delivery);
        None
    }

    /// Ends the lines of keys that may go on. Answers when to look again.
    pub(super) fn go_on(&mut self, queue: &mut Queue) -> Option<Instant> {
        if self.0.is_empty() {
            return None;
        }
        let now = Instant::now();
        for (_, line) in self.0.extract_if(|_, line| line.may_go_on(now)) {
            line.go_on(queue);
        }
        let next = self.0.values().map(|line| line.due().unwrap_or(now + LOOK).min(now + LOOK));
        next.min()
    }

    /// Ends the line of a delivery's key if its first place is void. A delivery that has its place there again is not answered.
    ///
    /// Others in line may be of other connections, or not know of their loss yet: some sources learn of each by the redelivery.
    pub(super) fn end_if_lost(&mut self, delivery: Delivery, queue: &mut Queue) -> Option<Delivery> {
        if !self.has(&delivery.message) {
            return Some(delivery);
        }
        let key = delivery.message.key.as_deref().filter(|key| self.0.get(*key).is_some_and(Line::is_lost));
        let Some(mut line) = key.and_then(|key| self.0.remove(key)) else { return Some(delivery) };
        let rest = line.take_again(delivery);
        line.go_on(queue);
        rest
    }

    /// Everything in line, in order for each key.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Delivery> {
        self.0.drain().flat_map(|(_, line)| line.deliveries)
    }

    /// How many deliveries stand in line.
    pub(super) fn places(&self) -> usize {
        let is_ours = |delivery: &&Delivery| !delivery.is_lost();
        self.0.values().map(|line| line.deliveries.iter().filter(is_ours).count()).sum()
    }

    /// When the next key goes on by itself.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().filter_map(Line::due).min()
    }
}

#[cfg(test)]
mod tests;
