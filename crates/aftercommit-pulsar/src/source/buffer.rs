//! Buffers deliveries between the sessions and `recv`, and tracks their settlements.

mod item;
mod state;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Budget;
use aftercommit_core::{Redelivered, Redelivery, Settled};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use self::state::{GenerationState, State};
use super::arrival::Arrival;
use super::generation::Generation;
use crate::source::entries::Settling;

pub(crate) use item::{Item, Settlement};

/// A snapshot of the buffer for one session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// How many messages wait for `recv`, over all sessions. No session counts for more than this one, so that a slow
    /// partition does not postpone the flushes of the others.
    pub(super) ready: usize,
    /// How many of this session's messages are settled but not flushed.
    pub(super) settled: usize,
    /// When the first of them was settled.
    pub(super) since: Option<Instant>,
    /// Whether other deliveries may be settled soon.
    pub(super) has_others: bool,
    /// Whether another message may be taken from the client.
    pub(super) has_room: bool,
}

/// All unsettled deliveries of a source. At most `prefetch` are outstanding; any excess arrived during a flush and
/// waits here.
#[derive(Debug)]
pub(crate) struct DeliveryBuffer {
    prefetch: usize,
    longest: Duration,
    state: Mutex<State>,
    filled: Arc<Notify>,
    budget: Budget,
}

impl DeliveryBuffer {
    pub(crate) fn new(prefetch: usize, longest: Duration, memory_budget: Option<usize>) -> Self {
        let filled = Arc::new(Notify::new());
        let on_room = Arc::clone(&filled);
        let budget = Budget::new(memory_budget, move || on_room.notify_one());
        Self { prefetch, longest, state: Mutex::default(), filled, budget }
    }

    pub(super) const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The maximum delay for which a released delivery is held.
    pub(crate) const fn longest(&self) -> Duration {
        self.longest
    }

    pub(super) const fn prefetch(&self) -> usize {
        self.prefetch
    }

    /// Sets how many partitions share the prefetch.
    pub(super) fn set_partitions(&self, count: u32) {
        self.state.lock().partitions = count as usize;
        self.filled.notify_one();
    }

    /// Starts a generation.
    pub(super) fn begin(&self, partition: &str) -> Arc<Generation> {
        let mut state = self.state.lock();
        let number = state.next_number;
        state.next_number += 1;
        let generation = Arc::new(Generation::new(number, partition));
        state.generations.insert(number, GenerationState::new(Arc::clone(&generation)));
        generation
    }

    /// Adds a message, unless it is a duplicate of one that is already tracked.
    pub(super) fn put(&self, generation: &Arc<Generation>, arrival: Arrival) {
        self.add(generation, arrival, None);
    }

    /// Like [`put`](Self::put), but a delayed message needs no prefetch slot until it is due. This is for subscription types whose
    /// broker ignores the delay, where a prefetch of delayed messages would otherwise stop all others.
    pub(super) fn put_when_due(&self, generation: &Arc<Generation>, arrival: Arrival) {
        let due = arrival.due;
        self.add(generation, arrival, due);
    }

    fn add(&self, generation: &Arc<Generation>, arrival: Arrival, delayed_until: Option<Instant>) {
        let Arrival { member, size, message, due, redelivered } = arrival;
        let message = self.budget.buffer(message);
        let mut state = self.state.lock();
        state.arrivals += 1;
        let (sequence, bytes) = (state.arrivals, message.size());
        let delayed_until = delayed_until.filter(|_| state.can_delay(bytes, self.budget.half()));
        let Some(tracked) = state.generations.get_mut(&generation.number()) else { return };
        if !tracked.entries.arrive(member, size) {
            tracing::debug!(?member, "ignoring a duplicate of a message in flight");
            return;
        }
        tracked.unreturned += 1;
        let generation = Arc::clone(generation);
        let item =
            Item { message, member, generation, sequence, bytes, was_returned: false, due, redelivered };
        match delayed_until {
            Some(due) => tracked.delay(item, due),
            None => tracked.ready.push_back(item),
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Waits for items to deliver. Cancel safe: nothing is removed before it returns.
    pub(crate) async fn take_items(&self, max: usize) -> Vec<Item> {
        loop {
            let due = match self.state.lock().take(max, self.prefetch, self.budget.half(), Instant::now()) {
                Ok(items) => return items,
                Err(due) => due,
            };
            tokio::select! {
                () = self.filled.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Settles a delivery and frees its prefetch slot. Returns `Ok(None)` while other members of its entry are
    /// unsettled, and `Err` if its generation has ended.
    pub(crate) fn settle(&self, item: &Item) -> Result<Option<oneshot::Receiver<Settled>>, ()> {
        let mut state = self.state.lock();
        let ready = state.sum(|tracked| tracked.ready.len());
        let tracked = state.generations.get_mut(&item.generation.number()).ok_or(())?;
        let confirmation = match tracked.entries.settle(item.member) {
            Settling::Unknown => return Err(()),
            Settling::Open => None,
            Settling::Complete(size) => {
                let (reply, receiver) = oneshot::channel();
                tracked.settled.push(Settlement {
                    entry: item.member.entry,
                    size: size as usize,
                    since: Instant::now(),
                    reply: Some(reply),
                });
                Some(receiver)
            }
        };
        tracked.settlements += 1;
        tracked.outstanding = tracked.outstanding.saturating_sub(1);
        tracked.outstanding_bytes = tracked.outstanding_bytes.saturating_sub(item.bytes);
        // The flush schedule changes with the first and the last settlement, and with every one while the buffer is
        // overloaded.
        let is_first = confirmation.is_some() && tracked.settled.len() == 1;
        if is_first
            || tracked.outstanding == 0 && !tracked.settled.is_empty()
            || confirmation.is_some() && ready > self.prefetch
        {
            tracked.generation.wake();
        }
        state.wake_starved(self.prefetch);
        drop(state);
        if ready > 0 {
            self.filled.notify_one();
        }
        Ok(confirmation)
    }

    /// Releases a delivery for redelivery from this buffer. Fails if its generation has ended.
    pub(crate) fn release(&self, mut item: Item, when: Redelivery) -> Result<Settled, ()> {
        let mut state = self.state.lock();
        if !state.generations.contains_key(&item.generation.number()) {
            return Err(());
        }
        let delay = match when {
            Redelivery::Now => Duration::ZERO,
            Redelivery::After(delay) => delay,
        };
        item.redelivered = Redelivered::Yes;
        state.held.hold(item, Instant::now() + delay);
        drop(state);
        self.filled.notify_one();
        Ok(Settled::Staged)
    }

    pub(super) fn load(&self, generation: &Generation) -> Load {
        let mut state = self.state.lock();
        let has_room = state.request_room(generation, self.prefetch);
        let tracked = state.generations.get(&generation.number());
        let own = tracked.map_or(0, |tracked| tracked.ready.len());
        let ready = state.sum(|other| other.ready.len().min(own));
        let settled = tracked.map_or(&[][..], |tracked| &tracked.settled);
        Load {
            ready,
            has_others: ready > 0 || tracked.is_some_and(|tracked| tracked.outstanding > 0),
            settled: settled.iter().map(|settlement| settlement.size).sum(),
            since: settled.first().map(|settlement| settlement.since),
            has_room,
        }
    }

    /// How many deliveries a generation has settled, if it has outstanding or delayed ones.
    pub(super) fn progress(&self, generation: &Generation) -> Option<u64> {
        let state = self.state.lock();
        let tracked = state.generations.get(&generation.number())?;
        (tracked.outstanding > 0 || tracked.has_delayed()).then_some(tracked.settlements)
    }

    /// Whether `recv` has returned all of a backlog of this many entries, which the broker counted before this call.
    ///
    /// Settled entries are left out: the broker may or may not have counted them, and an error must be on the side of `false`.
    pub(super) fn has_returned(&self, backlog: u64) -> bool {
        let state = self.state.lock();
        let held: usize = state.generations.values().map(|tracked| tracked.entries.arrived()).sum();
        held as u64 >= backlog && state.generations.values().all(|tracked| tracked.unreturned == 0)
    }

    /// Takes the settlements to flush.
    pub(super) fn settled(&self, generation: &Generation) -> Vec<Settlement> {
        let mut state = self.state.lock();
        state
            .generations
            .get_mut(&generation.number())
            .map(|tracked| std::mem::take(&mut tracked.settled))
            .unwrap_or_default()
    }

    /// Resolves the pending `ack` calls as staged, because the flush is postponed.
    pub(super) fn stage(&self, generation: &Generation) {
        let mut state = self.state.lock();
        if let Some(tracked) = state.generations.get_mut(&generation.number()) {
            tracked.settled.iter_mut().for_each(|settlement| settlement.respond(Settled::Staged));
        }
    }

    /// Ends a generation. Its buffered deliveries are dropped and its outstanding ackers become lost.
    pub(super) fn end(&self, generation: &Generation) {
        let mut state = self.state.lock();
        generation.end();
        state.generations.remove(&generation.number());
        state.held.retain(|item| item.generation.number() != generation.number());
        state.wake_starved(self.prefetch);
        drop(state);
        self.filled.notify_one();
    }

    /// Ends all generations.
    pub(super) fn end_all(&self) {
        let lines: Vec<_> =
            self.state.lock().generations.values().map(|tracked| Arc::clone(&tracked.generation)).collect();
        lines.iter().for_each(|generation| self.end(generation));
    }
}

#[cfg(test)]
mod tests;
