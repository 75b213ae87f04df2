//! Buffers deliveries between the polling thread and `recv`, and tracks their settlement.

mod revoke;
mod shares;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Budget;
use aftercommit_core::{Message, Redelivery, SettleError, Settled};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::partition::assignment::Assignment;
use super::partition::{Item, PartitionState, PendingCommit};
use super::topics::Partition;
use super::unparker::Unparkers;
use crate::source::partition::offsets::Settling;

const LOST: &str = "the partition is no longer assigned to this member";

/// All unsettled records of one client: never more than its [`shares`](Self::shares) admit.
#[derive(Debug)]
pub(crate) struct DeliveryBuffer {
    prefetch: usize,
    longest_hold: Duration,
    run_ahead: usize,
    /// See [`Subscription::orders_keyless`](aftercommit_core::Subscription::orders_keyless).
    pub(crate) orders_keyless: bool,
    budget: Budget,
    state: Mutex<State>,
    /// Wakes `recv`.
    filled: Notify,
    unparkers: Unparkers,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<Partition, PartitionState>,
    ready: VecDeque<Item>,
    /// Deliveries released for redelivery, by due time. The sequence number orders those due at the same instant.
    held: BTreeMap<(Instant, u64), Item>,
    next_sequence: u64,
    /// Settled messages, for the polling thread to free: one for each that it allocates. The allocator then reuses the memory
    /// from that thread's cache, whereas freeing on another thread takes its slow, shared path.
    to_free: Vec<Arc<Message>>,
    /// Deliveries settled since the commit thread last asked.
    settlements: usize,
    /// The polling thread stopped reading because of backpressure.
    starved: bool,
    failed: Option<End>,
    closed: bool,
}

/// Why the buffer will return no more deliveries.
#[derive(Clone, Debug)]
pub(crate) enum End {
    Closed,
    Failed(String),
    /// Another member has this static member's instance id.
    Fenced(String),
    /// The client will never read some of its partitions.
    Stuck(String),
    /// The client lost its broker list.
    BrokersLost(String),
}

impl DeliveryBuffer {
    pub(crate) fn new(
        prefetch: usize,
        longest_hold: Duration,
        run_ahead: usize,
        memory_budget: Option<usize>,
        unparkers: Unparkers,
    ) -> Self {
        // Below the prefetch, lanes would starve behind one slow message.
        let run_ahead = run_ahead.max(prefetch);
        let poller = unparkers.poller.clone();
        let (budget, state) = (Budget::new(memory_budget, move || poller.unpark()), Mutex::default());
        Self {
            prefetch,
            longest_hold,
            run_ahead,
            orders_keyless: false,
            budget,
            state,
            filled: Notify::new(),
            unparkers,
        }
    }

    /// The maximum redelivery delay.
    pub(crate) const fn longest_hold(&self) -> Duration {
        self.longest_hold
    }

    /// Whether the partition is assigned and within the run-ahead limit.
    pub(crate) fn may_read(&self, partition: Partition) -> bool {
        let mut state = self.state.lock();
        let Some(tracked) = state.partitions.get(&partition) else { return false };
        let may_read = !tracked.assignment.is_revoked() && tracked.offsets.ahead() < self.run_ahead;
        state.starved |= !may_read;
        may_read
    }

    /// Starts a new assignment of the partition.
    pub(crate) fn assign(&self, partition: Partition) {
        let tracked = PartitionState::new(Arc::new(Assignment::new(partition)), self.prefetch);
        self.begin(partition, tracked);
        // The commit thread loads the committed offset.
        self.unparkers.committer.unpark();
    }

    fn begin(&self, partition: Partition, tracked: PartitionState) {
        let before = self.state.lock().partitions.insert(partition, tracked);
        if let Some(before) = before {
            self.end(std::slice::from_ref(&before.assignment));
        }
    }

    /// The assignments whose committed offset has not been loaded yet.
    pub(crate) fn unloaded(&self) -> Vec<Arc<Assignment>> {
        let state = self.state.lock();
        let unloaded = state.partitions.values().filter(|tracked| !tracked.is_loaded());
        unloaded.map(|tracked| Arc::clone(&tracked.assignment)).collect()
    }

    /// Sets the committed offset and the reservation stored at the broker.
    pub(crate) fn load(&self, assignment: &Arc<Assignment>, start: Option<i64>, reserved: Option<i64>) {
        self.change(assignment, |tracked| tracked.load(start, reserved));
    }

    /// Records a confirmed commit.
    pub(crate) fn committed(&self, due: &PendingCommit) {
        self.change(&due.assignment, |tracked| tracked.committed(due));
    }

    /// Updates an assignment if it is still current, and releases the records that no longer have to wait.
    fn change(&self, assignment: &Arc<Assignment>, change: impl FnOnce(&mut PartitionState)) {
        let mut state = self.state.lock();
        let State { partitions, ready, .. } = &mut *state;
        let known = partitions.get_mut(&assignment.partition());
        let Some(tracked) = known.filter(|known| Arc::ptr_eq(&known.assignment, assignment)) else { return };
        change(tracked);
        let before = ready.len();
        ready.extend(std::iter::from_fn(|| tracked.release()));
        let is_more = ready.len() > before;
        drop(state);
        if is_more {
            self.filled.notify_one();
        }
    }

    /// Adds a fetched record, or drops it if the partition was revoked.
    pub(crate) fn put(&self, partition: Partition, offset: i64, message: impl Into<Arc<Message>>) {
        let message = message.into();
        let mut state = self.state.lock();
        let State { partitions, ready, .. } = &mut *state;
        let known = partitions.get_mut(&partition);
        let Some(tracked) = known.filter(|known| !known.assignment.is_revoked()) else { return };
        if tracked.is_before_start(offset) || tracked.offsets.deliver(offset).is_err() {
            let rewound = tracked.rewound(Arc::new(Assignment::new(partition)));
            drop(state);
            tracing::warn!(?partition, offset, "the partition was rewound to an earlier offset");
            // The offsets of in-flight deliveries are now meaningless.
            self.begin(partition, rewound);
            return self.put(partition, offset, message);
        }
        let is_ordered = self.orders_keyless || message.key.is_some();
        let item = tracked.push(offset, message, is_ordered, &self.budget);
        let (is_ready, needs_reservation) = (item.is_some(), tracked.needs_reservation());
        ready.extend(item);
        let settled = state.to_free.pop();
        drop(state);
        drop(settled);
        if is_ready {
            self.filled.notify_one();
        }
        if needs_reservation {
            self.unparkers.committer.unpark();
        }
    }

    /// Frees the settled messages that no new one has replaced. For the polling thread.
    pub(crate) fn free_settled(&self) {
        let settled = std::mem::take(&mut self.state.lock().to_free);
        drop(settled);
    }

    /// Records that everything below this offset was buffered or will never be delivered.
    pub(crate) fn pass(&self, partition: Partition, position: i64) {
        let mut state = self.state.lock();
        let Some(tracked) = state.active(partition) else { return };
        tracked.pass(position);
        let has_uncommitted = tracked.uncommitted().is_some() || tracked.is_start_due;
        drop(state);
        if has_uncommitted {
            self.unparkers.committer.unpark();
        }
    }

    /// Nothing of the partition below this offset will be delivered: commits it, even if no record follows.
    pub(crate) fn skip_to(&self, partition: Partition, offset: i64) {
        let mut state = self.state.lock();
        let Some(tracked) = state.active(partition) else { return };
        tracked.skip_to(offset);
        drop(state);
        self.unparkers.committer.unpark();
    }

    pub(crate) fn has_uncommitted_start(&self) -> bool {
        self.state.lock().partitions.values().any(|tracked| tracked.is_start_due)
    }

    /// Whether the group's committed offset was fetched for this partition.
    pub(crate) fn is_loaded(&self, partition: Partition) -> bool {
        self.state.lock().partitions.get(&partition).is_some_and(PartitionState::is_loaded)
    }

    /// The offset at which this assignment began, unless it began at the log start.
    pub(crate) fn start_offset(&self, partition: Partition) -> Option<i64> {
        self.state.lock().partitions.get(&partition)?.start_offset
    }

    /// Whether the group has a committed or current position in this partition.
    pub(crate) fn has_position(&self, partition: Partition) -> bool {
        self.state.lock().partitions.get(&partition).is_some_and(PartitionState::has_position)
    }

    /// Waits for up to `max` items. `deliver` runs under the lock, so a revocation finds each item either buffered or in
    /// flight. Cancel safe.
    pub(crate) async fn take_with<T>(&self, max: usize, deliver: impl Fn(Item) -> T) -> Result<Vec<T>, End> {
        loop {
            let due = match self.state.lock().take(max, Instant::now()) {
                Ok(items) => return Ok(items.into_iter().map(&deliver).collect()),
                Err(Empty::Until(due)) => due,
                Err(Empty::For(end)) => return Err(end),
            };
            tokio::select! {
                () = self.filled.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Settles a delivery. Returns whether the next commit covers it.
    pub(crate) fn settle(&self, item: &Item) -> Result<bool, SettleError> {
        let mut state = self.state.lock();
        let tracked = state.of_item(item).ok_or_else(|| SettleError::lost(LOST))?;
        let covered = match tracked.settle(item) {
            Settling::Covered => true,
            Settling::Behind => false,
            Settling::Unknown => return Err(SettleError::lost(LOST)),
        };
        state.settlements += 1;
        state.to_free.push(Arc::clone(item.message()));
        let starved = std::mem::take(&mut state.starved);
        drop(state);
        if starved {
            self.unparkers.poller.unpark();
        }
        if covered {
            self.unparkers.committer.unpark();
        }
        Ok(covered)
    }

    /// Holds a delivery in the client for redelivery.
    pub(crate) fn release(&self, item: Item, when: Redelivery) -> Result<Settled, SettleError> {
        let mut state = self.state.lock();
        // The next owner of a revoked partition fetches the record from the broker.
        if state.of_item(&item).is_none() || item.assignment().is_revoked() {
            return Err(SettleError::lost(LOST));
        }
        let delay = match when {
            Redelivery::Now => Duration::ZERO,
            Redelivery::After(delay) => delay,
        };
        let sequence = state.next_sequence;
        state.next_sequence += 1;
        state.held.insert((Instant::now() + delay, sequence), item);
        drop(state);
        self.filled.notify_one();
        Ok(Settled::Staged)
    }

    /// Records that a delivery is no longer in flight, settled or not.
    pub(crate) fn returned(&self, assignment: &Assignment) {
        assignment.finish_delivery();
        if assignment.is_revoked() {
            self.unparkers.poller.unpark();
        }
    }

    pub(crate) fn partitions(&self) -> Vec<Partition> {
        self.state.lock().partitions.keys().copied().collect()
    }

    /// The settled positions that are not committed yet.
    pub(crate) fn uncommitted(&self) -> Vec<(Arc<Assignment>, i64)> {
        let state = self.state.lock();
        let uncommitted = state.partitions.values();
        uncommitted.filter_map(|known| Some((Arc::clone(&known.assignment), known.uncommitted()?))).collect()
    }

    /// How many deliveries were settled since the last call.
    pub(crate) fn take_settlements(&self) -> usize {
        std::mem::take(&mut self.state.lock().settlements)
    }

    /// Whether more settlements are expected, and neither a delivery nor a rebalance waits for the commit thread.
    pub(crate) fn can_postpone_commit(&self) -> bool {
        let state = self.state.lock();
        let is_urgent = |tracked: &PartitionState| {
            !tracked.is_loaded() || tracked.needs_reservation() || tracked.assignment.is_revoked()
        };
        state.partitions.values().any(|tracked| tracked.offsets.open() > 0)
            && !state.partitions.values().any(is_urgent)
    }

    /// Builds the next commit from the partitions that `choose` selects among those that are due.
    pub(crate) fn due(
        &self,
        choose: impl FnOnce(Vec<Arc<Assignment>>) -> Vec<Arc<Assignment>>,
    ) -> Vec<PendingCommit> {
        let mut state = self.state.lock();
        let due = state.partitions.values().filter(|tracked| tracked.is_due());
        let chosen = choose(due.map(|tracked| Arc::clone(&tracked.assignment)).collect());
        let partitions = &mut state.partitions;
        chosen.iter().filter_map(|assignment| partitions.get_mut(&assignment.partition())?.due()).collect()
    }

    /// Ends deliveries from this client once the buffer is empty. The first reason is kept.
    pub(crate) fn fail(&self, reason: End) {
        let mut state = self.state.lock();
        // Without brokers no commit is confirmed, and a consumer that is shutting down waits for its acks without
        // calling `recv`, so they are failed here. A closing source verifies its offsets with another client instead.
        if matches!(reason, End::BrokersLost(_)) && !state.closed {
            state.end();
        }
        state.failed.get_or_insert(reason);
        drop(state);
        self.filled.notify_one();
    }

    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.filled.notify_one();
    }
}

enum Empty {
    Until(Option<Instant>),
    For(End),
}

impl State {
    /// The state of a partition that is assigned and not being revoked.
    fn active(&mut self, partition: Partition) -> Option<&mut PartitionState> {
        self.partitions.get_mut(&partition).filter(|tracked| !tracked.assignment.is_revoked())
    }

    /// The state of the item's partition, if its assignment is still current.
    fn of_item(&mut self, item: &Item) -> Option<&mut PartitionState> {
        let known = self.partitions.get_mut(&item.assignment().partition())?;
        Arc::ptr_eq(&known.assignment, item.assignment()).then_some(known)
    }

    /// Takes up to `max` items, due redeliveries first.
    fn take(&mut self, max: usize, now: Instant) -> Result<Vec<Item>, Empty> {
        if self.closed {
            return Err(Empty::For(End::Closed));
        }
        let mut items = Vec::new();
        while items.len() < max {
            let Some(entry) = self.held.first_entry().filter(|entry| entry.key().0 <= now) else { break };
            items.push(entry.remove());
        }
        while items.len() < max
            && let Some(item) = self.ready.pop_front()
        {
            items.push(item);
        }
        if !items.is_empty() {
            return Ok(items);
        }
        match &self.failed {
            Some(reason) => Err(Empty::For(reason.clone())),
            None => Err(Empty::Until(self.held.keys().next().map(|key| key.0))),
        }
    }

    fn end(&mut self) {
        for tracked in std::mem::take(&mut self.partitions).into_values() {
            tracked.assignment.end();
        }
        self.discard(Assignment::is_ended);
    }

    fn discard(&mut self, gone: impl Fn(&Assignment) -> bool) {
        self.ready.retain(|item| !gone(item.assignment()));
        self.held.retain(|_, item| !gone(item.assignment()));
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
