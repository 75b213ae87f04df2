//! A queue and its messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::Message;

use crate::server::event::Position;

/// A queue's length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The maximum number of messages, ready or unsettled.
    pub most: usize,
    /// What happens when the limit is reached.
    pub overflow: Overflow,
}

/// What a full queue does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    /// It refuses the new message.
    Refuse,
    /// It drops the oldest message, which breaks the delivery guarantee.
    DropOldest,
}

/// The message counts of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Ready for delivery.
    pub ready: usize,
    /// Delivered but not settled, including those that a client holds for a delay.
    pub unsettled: usize,
    /// Delayed by the broker until they are due.
    pub waiting: usize,
}

impl Depth {
    /// Returns the total number of messages in the queue.
    #[must_use]
    pub const fn total(self) -> usize {
        self.ready + self.unsettled + self.waiting
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) message: Message,
    /// Whether it was delivered before.
    pub(crate) again: bool,
    /// How often it was released. Used only by `Broken::GiveBackSpendsLimit`.
    pub(crate) releases: u32,
}

/// Marks a queue as a retry tier: its messages move to `to` after a delay.
#[derive(Clone, Debug)]
pub(crate) struct Tier {
    pub(crate) after: Duration,
    pub(crate) to: String,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) entries: BTreeMap<Position, Entry>,
    ready: BTreeSet<Position>,
    waiting: BTreeSet<(Duration, Position)>,
    pub(crate) limit: Option<Limit>,
    pub(crate) tier: Option<Tier>,
}

impl Queue {
    pub(crate) fn tier(after: Duration, to: String) -> Self {
        Self { tier: Some(Tier { after, to }), ..Self::default() }
    }

    /// Removes the messages that are due, if this is a tier that leads to `queue`.
    pub(crate) fn take_due(&mut self, queue: &str, now: Duration) -> Vec<Message> {
        let mut due = Vec::new();
        while self.tier.as_ref().is_some_and(|tier| tier.to == queue)
            && let Some(&(_, position)) = self.waiting.first().filter(|(due, _)| *due <= now)
        {
            due.extend(self.remove(position).map(|entry| entry.message));
        }
        due
    }

    pub(crate) fn is_full(&self) -> bool {
        self.limit.is_some_and(|limit| limit.overflow == Overflow::Refuse && self.entries.len() >= limit.most)
    }

    pub(crate) fn push(&mut self, position: Position, message: Message, now: Duration) {
        self.entries.insert(position, Entry { message, again: false, releases: 0 });
        match &self.tier {
            Some(tier) => self.waiting.insert((now + tier.after, position)),
            None => self.ready.insert(position),
        };
        while self.limit.is_some_and(|limit| self.entries.len() > limit.most) {
            let Some(oldest) = self.entries.keys().next().copied() else { return };
            self.remove(oldest);
        }
    }

    pub(crate) fn take(&mut self, newest: bool) -> Option<Position> {
        if newest { self.ready.pop_last() } else { self.ready.pop_first() }
    }

    /// Requeues a message at its original position, unless it was removed.
    pub(crate) fn put_back(&mut self, position: Position) {
        if self.entries.contains_key(&position) {
            self.ready.insert(position);
        }
    }

    pub(crate) fn put_back_at(&mut self, due: Duration, position: Position) {
        if self.entries.contains_key(&position) {
            self.waiting.insert((due, position));
        }
    }

    /// The delayed messages, with their due times.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &(Duration, Position)> {
        self.waiting.iter()
    }

    pub(crate) fn promote(&mut self, now: Duration) {
        while let Some(&(due, position)) = self.waiting.first()
            && due <= now
        {
            self.waiting.pop_first();
            self.ready.insert(position);
        }
    }

    pub(crate) fn remove(&mut self, position: Position) -> Option<Entry> {
        self.ready.remove(&position);
        self.waiting.retain(|(_, waiting)| *waiting != position);
        self.entries.remove(&position)
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.ready.clear();
        self.waiting.clear();
    }

    pub(crate) fn depth(&self) -> Depth {
        let (ready, waiting) = (self.ready.len(), self.waiting.len());
        Depth { ready, waiting, unsettled: self.entries.len().saturating_sub(ready + waiting) }
    }
}
