//! A queue and its messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Message;

use crate::server::assignment::Owners;
use crate::server::partition::{Partition, PartitionId};

/// Identifies a message within the broker, ascending in publish order. Copies in different queues share a position.
pub type Position = u64;

/// A queue's length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The maximum number of messages, ready or unsettled.
    pub max: usize,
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
    /// Delivered but not settled, including those that a client holds for a delay and those whose acknowledgement is
    /// staged.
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
    pub(crate) message: Arc<Message>,
    pub(crate) partition: PartitionId,
    /// Until when the queue delays it.
    pub(crate) due: Option<Duration>,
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
    pub(crate) partitions: BTreeMap<PartitionId, Partition>,
    /// The attached subscribers, in the order in which they attached.
    pub(crate) members: Vec<u64>,
    /// Empty if the subscribers compete.
    pub(crate) owners: Owners,
    /// Whether an ordered subscription has opened it, after which its subscribers never compete.
    pub(crate) is_ordered: bool,
    waiting: BTreeSet<(Duration, Position)>,
    pub(crate) limit: Option<Limit>,
    pub(crate) tier: Option<Tier>,
}

impl Queue {
    pub(crate) fn tier(after: Duration, to: String) -> Self {
        Self { tier: Some(Tier { after, to }), ..Self::default() }
    }

    pub(crate) fn tier_delay(&self) -> Option<Duration> {
        self.tier.as_ref().map(|tier| tier.after)
    }

    pub(crate) fn is_tier_of(&self, queue: &str) -> bool {
        self.tier.as_ref().is_some_and(|tier| tier.to == queue)
    }

    /// Removes the messages that are due, if this is a tier that leads to `queue`.
    pub(crate) fn take_due(&mut self, queue: &str, now: Duration) -> Vec<Entry> {
        let mut due = Vec::new();
        while self.is_tier_of(queue)
            && let Some(&(_, position)) = self.waiting.first().filter(|(due, _)| *due <= now)
        {
            due.extend(self.remove(position));
        }
        due
    }

    pub(crate) fn is_full(&self) -> bool {
        self.limit.is_some_and(|limit| limit.overflow == Overflow::Refuse && self.entries.len() >= limit.max)
    }

    pub(crate) fn push(
        &mut self,
        position: Position,
        partition: PartitionId,
        message: Arc<Message>,
        now: Duration,
    ) {
        self.entries.insert(position, Entry { message, partition, due: None, again: false, releases: 0 });
        self.partitions.entry(partition).or_default().remaining.insert(position);
        match self.tier_delay() {
            Some(after) => self.put_back_at(now + after, position),
            None => self.put_back(position),
        }
        while self.limit.is_some_and(|limit| self.entries.len() > limit.max) {
            let Some(oldest) = self.entries.keys().next().copied() else { return };
            self.remove(oldest);
        }
    }

    /// Takes a ready message for a subscriber from the first of its partitions after `last`, so that they take turns.
    pub(crate) fn take(&mut self, subscriber: u64, last: &mut PartitionId, newest: bool) -> Option<Position> {
        let available = self.partitions.iter_mut().filter(|(id, partition)| {
            !partition.ready.is_empty()
                && self.owners.get(&id.number).is_none_or(|owner| *owner == subscriber)
        });
        let (id, partition) = available.min_by_key(|(id, _)| **id <= *last)?;
        *last = *id;
        if newest { partition.ready.pop_last() } else { partition.ready.pop_first() }
    }

    pub(crate) fn first_ready(&self) -> Option<Position> {
        self.partitions.values().filter_map(|partition| partition.ready.first().copied()).min()
    }

    pub(crate) fn partition_of(&mut self, position: Position) -> Option<&mut Partition> {
        self.partitions.get_mut(&self.entries.get(&position)?.partition)
    }

    /// Discards the staged acknowledgements of a partition number, and returns their messages.
    pub(crate) fn take_staged(&mut self, number: u16) -> Vec<Position> {
        let partitions = self.partitions.iter_mut().filter(|(id, _)| id.number == number);
        partitions.flat_map(|(_, partition)| std::mem::take(&mut partition.staged)).collect()
    }

    /// Requeues a message at its original position, unless it was removed.
    pub(crate) fn put_back(&mut self, position: Position) {
        if let Some(partition) = self.partition_of(position) {
            partition.ready.insert(position);
        }
    }

    pub(crate) fn put_back_at(&mut self, due: Duration, position: Position) {
        if let Some(entry) = self.entries.get_mut(&position) {
            entry.due = Some(due);
            self.waiting.insert((due, position));
        }
    }

    /// The delayed messages, with their due times.
    pub(crate) const fn waiting(&self) -> &BTreeSet<(Duration, Position)> {
        &self.waiting
    }

    pub(crate) fn promote(&mut self, now: Duration) {
        while let Some(&(due, position)) = self.waiting.first()
            && due <= now
        {
            self.waiting.pop_first();
            self.entries.entry(position).and_modify(|entry| entry.due = None);
            self.put_back(position);
        }
    }

    pub(crate) fn remove(&mut self, position: Position) -> Option<Entry> {
        self.partition_of(position)?.remove(position);
        let entry = self.entries.remove(&position)?;
        if let Some(due) = entry.due {
            self.waiting.remove(&(due, position));
        }
        Some(entry)
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.partitions.clear();
        self.waiting.clear();
    }

    pub(crate) fn depth(&self) -> Depth {
        let ready = self.partitions.values().map(|partition| partition.ready.len()).sum();
        let waiting = self.waiting.len();
        Depth { ready, waiting, unsettled: self.entries.len().saturating_sub(ready + waiting) }
    }
}
