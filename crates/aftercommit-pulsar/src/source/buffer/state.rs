//! Shares the prefetch and the memory budget among the partitions.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use aftercommit_core::driver::Waiting;
use tokio::time::Instant;

use super::item::{Item, Settlement};
use crate::source::entries::Entries;
use crate::source::generation::Generation;

/// For this many slots that a partition holds beyond its share, it leaves one free. Deliveries cannot be taken back, so a slow
/// key would otherwise end up with all of them.
const BORROWED_PER_RESERVED: usize = 4;

/// A partition may always take this many free slots. A reserve within so small a prefetch would only leave lanes idle.
const MIN_SLOTS: usize = 16;

/// How many delayed messages may wait without a prefetch slot. Each leaves a gap in the subscription's acknowledgements, and by
/// default the broker stores this many gaps.
const MAX_DELAYED: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct State {
    /// Released and delayed deliveries, which keep their prefetch slots.
    pub(super) held: Waiting<Item, Instant>,
    pub(super) generations: HashMap<u64, GenerationState>,
    pub(super) next_number: u64,
    pub(super) arrivals: u64,
    /// 0 for a non-partitioned topic.
    pub(super) partitions: usize,
}

#[derive(Debug)]
pub(super) struct GenerationState {
    pub(super) generation: Arc<Generation>,
    pub(super) entries: Entries,
    /// Waiting for a prefetch slot, in order.
    pub(super) ready: VecDeque<Item>,
    /// Waiting without a prefetch slot, by due time and order of arrival.
    delayed: BTreeMap<(Instant, u64), Item>,
    delayed_bytes: usize,
    /// Delivered and not settled, including held deliveries.
    pub(super) outstanding: usize,
    pub(super) outstanding_bytes: usize,
    /// Arrived and never returned by `recv`.
    pub(super) unreturned: usize,
    pub(super) settled: Vec<Settlement>,
    /// How many deliveries have ever been settled.
    pub(super) settlements: u64,
    /// The session has stopped reading because there was no room.
    is_starved: bool,
}

impl GenerationState {
    pub(super) fn new(generation: Arc<Generation>) -> Self {
        Self {
            generation,
            entries: Entries::default(),
            ready: VecDeque::new(),
            delayed: BTreeMap::new(),
            delayed_bytes: 0,
            outstanding: 0,
            outstanding_bytes: 0,
            unreturned: 0,
            settled: Vec::new(),
            settlements: 0,
            is_starved: false,
        }
    }

    pub(super) fn delay(&mut self, item: Item, due: Instant) {
        self.delayed_bytes += item.bytes;
        self.delayed.insert((due, item.sequence), item);
    }

    pub(super) fn has_delayed(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// Makes the delayed messages that are due ready, and returns when the next one is.
    fn release_due(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let first = self.delayed.first_entry()?;
            let (due, _) = *first.key();
            if due > now {
                return Some(due);
            }
            let item = first.remove();
            self.delayed_bytes -= item.bytes;
            self.ready.push_back(item);
        }
    }

    fn unsettled(&self) -> usize {
        self.ready.len() + self.outstanding
    }
}

impl State {
    pub(super) fn sum(&self, count: impl Fn(&GenerationState) -> usize) -> usize {
        self.generations.values().map(count).sum()
    }

    /// Whether another message may wait without a slot. Such messages get half of the memory for reading ahead.
    pub(super) fn can_delay(&self, bytes: usize, read_ahead: usize) -> bool {
        self.sum(|tracked| tracked.delayed.len()) < MAX_DELAYED
            && self.sum(|tracked| tracked.delayed_bytes) + bytes <= read_ahead / 2
    }

    /// Removes up to `max` deliveries. If there are none, returns when the next held or delayed one is due.
    pub(super) fn take(
        &mut self,
        max: usize,
        prefetch: usize,
        max_bytes: usize,
        now: Instant,
    ) -> Result<Vec<Item>, Option<Instant>> {
        let next_delayed = self.generations.values_mut().filter_map(|tracked| tracked.release_due(now)).min();
        let mut taken = self.held.take(max, now).unwrap_or_default();
        while taken.len() < max
            && let Some(mut item) = self.admit(prefetch, max_bytes)
        {
            // A delayed message keeps its prefetch slot, or an unbounded number would be fetched from the broker.
            match item.due.take().filter(|due| *due > now) {
                Some(due) => self.held.hold(item, due),
                None => taken.push(item),
            }
        }
        if taken.is_empty() {
            taken = self
                .held
                .take(max, now)
                .map_err(|next_held| next_held.into_iter().chain(next_delayed).min())?;
        }
        for item in &mut taken {
            if !std::mem::replace(&mut item.was_returned, true)
                && let Some(tracked) = self.generations.get_mut(&item.generation.number())
            {
                tracked.unreturned -= 1;
            }
        }
        Ok(taken)
    }

    /// Gives a slot to the partition that has the fewest.
    fn admit(&mut self, prefetch: usize, max_bytes: usize) -> Option<Item> {
        let slots = self.allowance(prefetch, MIN_SLOTS, |tracked| tracked.outstanding);
        let bytes = self.allowance(max_bytes, 0, |tracked| tracked.outstanding_bytes);
        let tracked = self
            .generations
            .values_mut()
            .filter(|tracked| {
                !tracked.ready.is_empty() && tracked.outstanding < slots && tracked.outstanding_bytes < bytes
            })
            .min_by_key(|tracked| (tracked.outstanding, tracked.ready.front().map(|item| item.sequence)))?;
        let item = tracked.ready.pop_front_if(|item| item.message.admit())?;
        tracked.outstanding += 1;
        tracked.outstanding_bytes += item.bytes;
        Some(item)
    }

    /// A partition may take another delivery while it uses less than this of `limit`.
    fn allowance(&self, limit: usize, min: usize, used: impl Fn(&GenerationState) -> usize) -> usize {
        match limit.saturating_sub(self.sum(used)) {
            0 => 0,
            free => self.share(limit).saturating_add(free.saturating_mul(BORROWED_PER_RESERVED)).max(min),
        }
    }

    fn share(&self, limit: usize) -> usize {
        limit.div_ceil(self.partitions.max(1))
    }

    /// A session may read while it has fewer unsettled messages than this: at least its share, whatever the others hold.
    fn read_limit(&self, prefetch: usize) -> usize {
        if self.sum(GenerationState::unsettled) < prefetch { prefetch } else { self.share(prefetch) }
    }

    /// Whether a session may read another message. If not, it is woken once it may.
    pub(super) fn request_room(&mut self, generation: &Generation, prefetch: usize) -> bool {
        let limit = self.read_limit(prefetch);
        let Some(tracked) = self.generations.get_mut(&generation.number()) else { return false };
        tracked.is_starved = tracked.unsettled() >= limit;
        !tracked.is_starved
    }

    /// Wakes the starved sessions that have room again.
    pub(super) fn wake_starved(&mut self, prefetch: usize) {
        let limit = self.read_limit(prefetch);
        for tracked in self.generations.values_mut() {
            if tracked.is_starved && tracked.unsettled() < limit {
                tracked.is_starved = false;
                tracked.generation.wake();
            }
        }
    }
}
