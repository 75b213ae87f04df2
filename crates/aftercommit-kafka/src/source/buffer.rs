//! Deliveries between the polling thread and `recv`, and the account of what is settled.

mod revoke;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Message, Redelivery, SettleError, Settled};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::partition::assignment::Assignment;
use super::partition::{Item, PartitionState, PendingCommit};
use super::topics::Partition;
use super::unparker::{Unparker, Unparkers};
use crate::source::partition::offsets::Settling;

const LOST: &str = "its partition is no longer assigned to this member";

/// Everything that is unsettled in this client: never more than the prefetch.
#[derive(Debug)]
pub(crate) struct DeliveryBuffer {
    prefetch: usize,
    longest_hold: Duration,
    run_ahead: usize,
    state: Mutex<State>,
    /// For `recv`.
    filled: Notify,
    /// For the polling thread: there is room, or something came out of somebody's hands.
    poller: Unparker,
    /// For the committing thread.
    committer: Unparker,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<Partition, PartitionState>,
    ready: VecDeque<Item>,
    /// By due time; the number keeps those of one instant apart and in order.
    held: BTreeMap<(Instant, u64), Item>,
    next_sequence: u64,
    /// Settled messages, for the polling thread to free: one for each that it allocates. The allocator then reuses the memory
    /// from that thread's cache, whereas freeing on another thread takes its slow, shared path.
    to_free: Vec<Arc<Message>>,
    /// Deliveries settled since the committing thread last asked.
    settlements: usize,
    /// The polling thread left messages where they were, because the shelf was full.
    starved: bool,
    failed: Option<End>,
    closed: bool,
}

/// Why `recv` answers no deliveries.
#[derive(Clone, Debug)]
pub(crate) enum End {
    Closed,
    Failed(String),
    /// The group knows this member's name under another membership.
    Fenced(String),
    /// The client will not read some of its partitions any more.
    Stuck(String),
    /// The client speaks to nobody any more.
    BrokersLost(String),
}

impl DeliveryBuffer {
    pub(crate) fn new(
        prefetch: usize,
        longest_hold: Duration,
        run_ahead: usize,
        unparkers: Unparkers,
    ) -> Self {
        // Below the prefetch, lanes would starve behind one slow message.
        let run_ahead = run_ahead.max(prefetch);
        Self {
            prefetch,
            longest_hold,
            run_ahead,
            state: Mutex::default(),
            filled: Notify::new(),
            poller: unparkers.poller,
            committer: unparkers.committer,
        }
    }

    /// The longest delay that a delivery may be given back for.
    pub(crate) const fn longest_hold(&self) -> Duration {
        self.longest_hold
    }

    /// How many more deliveries there is room for. None: the bell rings when there is.
    pub(crate) fn free_slots(&self) -> usize {
        let mut state = self.lock();
        let open: usize = state.partitions.values().map(|tracked| tracked.offsets.open()).sum();
        let free_slots = self.prefetch.saturating_sub(open);
        state.starved |= free_slots == 0;
        free_slots
    }

    /// Whether the partition may be read on: it is ours, and not too far ahead of an open message.
    pub(crate) fn may_read(&self, partition: Partition) -> bool {
        let mut state = self.lock();
        let Some(tracked) = state.partitions.get(&partition) else { return false };
        let may_read = !tracked.assignment.is_revoked() && tracked.offsets.ahead() < self.run_ahead;
        state.starved |= !may_read;
        may_read
    }

    /// A partition is ours from now on.
    pub(crate) fn assign(&self, partition: Partition) {
        let tracked = PartitionState::new(Arc::new(Assignment::new(partition)), self.prefetch);
        self.begin(partition, tracked);
        // The broker is asked what an earlier owner left.
        self.committer.unpark();
    }

    fn begin(&self, partition: Partition, tracked: PartitionState) {
        let before = self.lock().partitions.insert(partition, tracked);
        if let Some(before) = before {
            self.end(std::slice::from_ref(&before.assignment));
        }
    }

    /// Those of which the broker has not said what an earlier owner left.
    pub(crate) fn unloaded(&self) -> Vec<Arc<Assignment>> {
        let state = self.lock();
        let unloaded = state.partitions.values().filter(|tracked| !tracked.is_loaded());
        unloaded.map(|tracked| Arc::clone(&tracked.assignment)).collect()
    }

    /// The broker has said where the group is in a partition, and what is reserved there.
    pub(crate) fn load(
        &self,
        assignment: &Arc<Assignment>,
        start_offset: Option<i64>,
        reserved: Option<i64>,
    ) {
        self.change(assignment, |tracked| tracked.load(start_offset, reserved));
    }

    /// The broker has confirmed a commit.
    pub(crate) fn committed(&self, due: &PendingCommit) {
        self.change(&due.assignment, |tracked| tracked.committed(due));
    }

    /// Changes what is known of an assignment, as long as it lasts, and lets go what needs not wait any more.
    fn change(&self, assignment: &Arc<Assignment>, change: impl FnOnce(&mut PartitionState)) {
        let mut state = self.lock();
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

    /// Lays down what was fetched. It is dropped if the partition is not ours any more.
    pub(crate) fn put(&self, partition: Partition, offset: i64, message: impl Into<Arc<Message>>) {
        let message = message.into();
        let mut state = self.lock();
        let State { partitions, ready, .. } = &mut *state;
        let known = partitions.get_mut(&partition);
        let Some(tracked) = known.filter(|known| !known.assignment.is_revoked()) else { return };
        if tracked.offsets.deliver(offset).is_err() {
            let rewound = tracked.rewound(Arc::new(Assignment::new(partition)));
            drop(state);
            tracing::warn!(?partition, offset, "the partition is read anew from an earlier offset");
            // What is out was delivered over positions that mean nothing now.
            self.begin(partition, rewound);
            return self.put(partition, offset, message);
        }
        let item = tracked.push(offset, message);
        let (is_ready, needs_reservation) = (item.is_some(), tracked.needs_reservation());
        ready.extend(item);
        let settled = state.to_free.pop();
        drop(state);
        drop(settled);
        if is_ready {
            self.filled.notify_one();
        }
        if needs_reservation {
            self.committer.unpark();
        }
    }

    /// Frees the settled messages that no new one has replaced. For the polling thread.
    pub(crate) fn free_settled(&self) {
        let settled = std::mem::take(&mut self.lock().to_free);
        drop(settled);
    }

    /// Everything of the partition below this offset was laid down or is never handed out.
    pub(crate) fn pass(&self, partition: Partition, position: i64) {
        let mut state = self.lock();
        let Some(tracked) = state.active(partition) else { return };
        tracked.offsets.pass(position);
        let has_uncommitted = tracked.uncommitted().is_some();
        drop(state);
        if has_uncommitted {
            self.committer.unpark();
        }
    }

    /// Nothing of the partition below this offset will be delivered: commits it, even if no record follows.
    pub(crate) fn skip_to(&self, partition: Partition, offset: i64) {
        let mut state = self.lock();
        let Some(tracked) = state.active(partition) else { return };
        tracked.skip_to(offset);
        drop(state);
        self.committer.unpark();
    }

    pub(crate) fn has_uncommitted_start(&self) -> bool {
        self.lock().partitions.values().any(|tracked| tracked.is_start_due)
    }

    /// Whether the group's committed offset was fetched for this partition.
    pub(crate) fn is_loaded(&self, partition: Partition) -> bool {
        self.lock().partitions.get(&partition).is_some_and(PartitionState::is_loaded)
    }

    /// The offset at which this assignment began, unless it began at the log start.
    pub(crate) fn start_offset(&self, partition: Partition) -> Option<i64> {
        self.lock().partitions.get(&partition)?.start_offset
    }

    /// Whether the group has been somewhere in this partition.
    pub(crate) fn has_position(&self, partition: Partition) -> bool {
        self.lock().partitions.get(&partition).is_some_and(PartitionState::has_position)
    }

    /// Waits for up to `max` items. `deliver` runs under the lock, so a revocation finds each item either buffered or in
    /// flight. Cancel safe.
    pub(crate) async fn take_with<T>(&self, max: usize, deliver: impl Fn(Item) -> T) -> Result<Vec<T>, End> {
        loop {
            let due = match self.lock().take(max, Instant::now()) {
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

    /// Notes that a delivery is settled: `Ok(true)` when a commit covers it next.
    pub(crate) fn settle(&self, item: &Item) -> Result<bool, SettleError> {
        let mut state = self.lock();
        let tracked = state.of_item(item).ok_or_else(|| SettleError::lost(LOST))?;
        let covered = match tracked.offsets.settle(item.offset()) {
            Settling::Covered => true,
            Settling::Behind => false,
            Settling::Unknown => return Err(SettleError::lost(LOST)),
        };
        state.settlements += 1;
        state.to_free.push(Arc::clone(item.message()));
        let starved = std::mem::take(&mut state.starved);
        drop(state);
        if starved {
            self.poller.unpark();
        }
        if covered {
            self.committer.unpark();
        }
        Ok(covered)
    }

    /// Takes a delivery back, to hand it out again from here.
    pub(crate) fn give_back(&self, item: Item, when: Redelivery) -> Result<Settled, SettleError> {
        let mut state = self.lock();
        // Who gets a leaving partition next, reads it from the broker.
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

    /// A delivery left the hands it was in, settled or not.
    pub(crate) fn returned(&self, assignment: &Assignment) {
        assignment.finish_delivery();
        if assignment.is_revoked() {
            self.poller.unpark();
        }
    }

    /// Everything that is assigned.
    pub(crate) fn partitions(&self) -> Vec<Partition> {
        self.lock().partitions.keys().copied().collect()
    }

    /// What is settled and not committed.
    pub(crate) fn uncommitted(&self) -> Vec<(Arc<Assignment>, i64)> {
        let state = self.lock();
        let uncommitted = state.partitions.values();
        uncommitted.filter_map(|known| Some((Arc::clone(&known.assignment), known.uncommitted()?))).collect()
    }

    /// How many deliveries were settled since the last call.
    pub(crate) fn take_settlements(&self) -> usize {
        std::mem::take(&mut self.lock().settlements)
    }

    /// Whether more settlements are to come, and neither a delivery nor a rebalance waits for the committing thread.
    pub(crate) fn can_postpone_commit(&self) -> bool {
        let state = self.lock();
        let is_urgent = |tracked: &PartitionState| {
            !tracked.is_loaded() || tracked.needs_reservation() || tracked.assignment.is_revoked()
        };
        state.partitions.values().any(|tracked| tracked.offsets.open() > 0)
            && !state.partitions.values().any(is_urgent)
    }

    /// What goes into the next commit, of all partitions that have something for one.
    pub(crate) fn due(
        &self,
        choose: impl FnOnce(Vec<Arc<Assignment>>) -> Vec<Arc<Assignment>>,
    ) -> Vec<PendingCommit> {
        let mut state = self.lock();
        let due = state.partitions.values().filter(|tracked| tracked.is_due());
        let chosen = choose(due.map(|tracked| Arc::clone(&tracked.assignment)).collect());
        let partitions = &mut state.partitions;
        chosen.iter().filter_map(|assignment| partitions.get_mut(&assignment.partition())?.due()).collect()
    }

    /// This client will never deliver again, for this reason.
    pub(crate) fn fail(&self, reason: End) {
        let mut state = self.lock();
        // The commits of a mute client get no answer, and a consumer that shuts down waits for its acks without calling
        // `recv`. A source that is being closed asks the broker what it has.
        if matches!(reason, End::BrokersLost(_)) && !state.closed {
            state.end();
        }
        state.failed.get_or_insert(reason);
        drop(state);
        self.filled.notify_one();
    }

    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.filled.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why there is nothing to take.
enum Empty {
    Until(Option<Instant>),
    For(End),
}

impl State {
    /// The account of a partition that is assigned and not being revoked.
    fn active(&mut self, partition: Partition) -> Option<&mut PartitionState> {
        self.partitions.get_mut(&partition).filter(|tracked| !tracked.assignment.is_revoked())
    }

    /// The partition that an item came over, as long as that assignment lasts.
    fn of_item(&mut self, item: &Item) -> Option<&mut PartitionState> {
        let known = self.partitions.get_mut(&item.assignment().partition())?;
        Arc::ptr_eq(&known.assignment, item.assignment()).then_some(known)
    }

    /// Up to `max` deliveries, those due again first.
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

    /// All assignments are over.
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
