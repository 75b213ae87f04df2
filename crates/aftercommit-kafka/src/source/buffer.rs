//! Deliveries between the polling thread and `recv`, and the account of what is settled.

mod revoke;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Delivery, Message, Redelivery, SettleError, Settled};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::partition::assignment::Assigned;
use super::partition::{Account, Due, Item};
use super::topics::Partition;
use super::unparker::{Bell, Bells};
use crate::source::partition::offsets::Settling;

const LOST: &str = "its partition is no longer assigned to this member";

/// Everything that is unsettled in this client: never more than the prefetch.
#[derive(Debug)]
pub(crate) struct Shelf {
    prefetch: usize,
    longest: Duration,
    run_ahead: usize,
    state: Mutex<State>,
    /// For `recv`.
    filled: Notify,
    /// For the polling thread: there is room, or something came out of somebody's hands.
    room: Bell,
    /// For the committing thread.
    news: Bell,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<Partition, Account>,
    ready: VecDeque<Item>,
    /// By due time; the number keeps those of one instant apart and in order.
    held: BTreeMap<(Instant, u64), Item>,
    numbers: u64,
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
    Mute(String),
}

impl Shelf {
    pub(crate) fn new(prefetch: usize, longest: Duration, run_ahead: usize, bells: Bells) -> Self {
        // Below the prefetch, lanes would starve behind one slow message.
        let run_ahead = run_ahead.max(prefetch);
        Self {
            prefetch,
            longest,
            run_ahead,
            state: Mutex::default(),
            filled: Notify::new(),
            room: bells.room,
            news: bells.news,
        }
    }

    /// The longest delay that a delivery may be given back for.
    pub(crate) const fn longest(&self) -> Duration {
        self.longest
    }

    /// How many more deliveries there is room for. None: the bell rings when there is.
    pub(crate) fn room(&self) -> usize {
        let mut state = self.lock();
        let open: usize = state.partitions.values().map(|account| account.offsets.open()).sum();
        let room = self.prefetch.saturating_sub(open);
        state.starved |= room == 0;
        room
    }

    /// Whether the partition may be read on: it is ours, and not too far ahead of an open message.
    pub(crate) fn may_run(&self, partition: Partition) -> bool {
        let mut state = self.lock();
        let Some(account) = state.partitions.get(&partition) else { return false };
        let may = !account.assigned.is_leaving() && account.offsets.ahead() < self.run_ahead;
        state.starved |= !may;
        may
    }

    /// A partition is ours from now on.
    pub(crate) fn assign(&self, partition: Partition) {
        let account = Account::new(Arc::new(Assigned::new(partition)), self.prefetch);
        self.begin(partition, account);
        // The broker is asked what an earlier owner left.
        self.news.ring();
    }

    fn begin(&self, partition: Partition, account: Account) {
        let before = self.lock().partitions.insert(partition, account);
        if let Some(before) = before {
            self.end(std::slice::from_ref(&before.assigned));
        }
    }

    /// Those of which the broker has not said what an earlier owner left.
    pub(crate) fn unlearnt(&self) -> Vec<Arc<Assigned>> {
        let state = self.lock();
        let unlearnt = state.partitions.values().filter(|account| !account.is_learnt());
        unlearnt.map(|account| Arc::clone(&account.assigned)).collect()
    }

    /// The broker has said where the group is in a partition, and what is reserved there.
    pub(crate) fn learn(&self, assigned: &Arc<Assigned>, place: Option<i64>, reserved: Option<i64>) {
        self.change(assigned, |account| account.learn(place, reserved));
    }

    /// The broker has confirmed a commit.
    pub(crate) fn committed(&self, due: &Due) {
        self.change(&due.assigned, |account| account.committed(due));
    }

    /// Changes what is known of an assignment, as long as it lasts, and lets go what needs not wait any more.
    fn change(&self, assigned: &Arc<Assigned>, change: impl FnOnce(&mut Account)) {
        let mut state = self.lock();
        let State { partitions, ready, .. } = &mut *state;
        let known = partitions.get_mut(&assigned.partition());
        let Some(account) = known.filter(|known| Arc::ptr_eq(&known.assigned, assigned)) else { return };
        change(account);
        let before = ready.len();
        ready.extend(std::iter::from_fn(|| account.release()));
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
        let Some(account) = known.filter(|known| !known.assigned.is_leaving()) else { return };
        if account.offsets.deliver(offset).is_err() {
            let again = account.again(Arc::new(Assigned::new(partition)));
            drop(state);
            tracing::warn!(?partition, offset, "the partition is read anew from an earlier offset");
            // What is out was delivered over positions that mean nothing now.
            self.begin(partition, again);
            return self.put(partition, offset, message);
        }
        let item = account.lay(offset, message);
        let (is_ready, is_short) = (item.is_some(), account.is_short());
        ready.extend(item);
        let settled = state.to_free.pop();
        drop(state);
        drop(settled);
        if is_ready {
            self.filled.notify_one();
        }
        if is_short {
            self.news.ring();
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
        let Some(account) = state.active(partition) else { return };
        account.offsets.pass(position);
        let has_news = account.news().is_some();
        drop(state);
        if has_news {
            self.news.ring();
        }
    }

    /// Nothing of the partition below this offset will be delivered: commits it, even if no record follows.
    pub(crate) fn skip_to(&self, partition: Partition, offset: i64) {
        let mut state = self.lock();
        let Some(account) = state.active(partition) else { return };
        account.skip_to(offset);
        drop(state);
        self.news.ring();
    }

    pub(crate) fn has_uncommitted_start(&self) -> bool {
        self.lock().partitions.values().any(|account| account.is_start_due)
    }

    /// Whether the group's committed offset was fetched for this partition.
    pub(crate) fn is_learnt(&self, partition: Partition) -> bool {
        self.lock().partitions.get(&partition).is_some_and(Account::is_learnt)
    }

    /// The offset at which this assignment began, unless it began at the log start.
    pub(crate) fn place(&self, partition: Partition) -> Option<i64> {
        self.lock().partitions.get(&partition)?.place
    }

    /// Whether the group has been somewhere in this partition.
    pub(crate) fn has_place(&self, partition: Partition) -> bool {
        self.lock().partitions.get(&partition).is_some_and(Account::has_place)
    }

    /// Waits for deliveries. Cancel safe: nothing is taken before the answer.
    pub(crate) async fn take(self: &Arc<Self>, max: usize) -> Result<Vec<Delivery>, End> {
        loop {
            let due = match self.lock().take(max, Instant::now()) {
                Ok(items) => return Ok(items.into_iter().map(|item| item.hand_out(self)).collect()),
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
        let account = state.of(item).ok_or_else(|| SettleError::lost(LOST))?;
        let covered = match account.offsets.settle(item.offset()) {
            Settling::Covered => true,
            Settling::Behind => false,
            Settling::Unknown => return Err(SettleError::lost(LOST)),
        };
        state.settlements += 1;
        state.to_free.push(Arc::clone(item.message()));
        let starved = std::mem::take(&mut state.starved);
        drop(state);
        if starved {
            self.room.ring();
        }
        if covered {
            self.news.ring();
        }
        Ok(covered)
    }

    /// Takes a delivery back, to hand it out again from here.
    pub(crate) fn give_back(&self, item: Item, when: Redelivery) -> Result<Settled, SettleError> {
        let mut state = self.lock();
        // Who gets a leaving partition next, reads it from the broker.
        if state.of(&item).is_none() || item.assigned().is_leaving() {
            return Err(SettleError::lost(LOST));
        }
        let delay = match when {
            Redelivery::Now => Duration::ZERO,
            Redelivery::After(delay) => delay,
        };
        let number = state.numbers;
        state.numbers += 1;
        state.held.insert((Instant::now() + delay, number), item);
        drop(state);
        self.filled.notify_one();
        Ok(Settled::Staged)
    }

    /// A delivery left the hands it was in, settled or not.
    pub(crate) fn returned(&self, assigned: &Assigned) {
        assigned.take_in();
        if assigned.is_leaving() {
            self.room.ring();
        }
    }

    /// Everything that is assigned.
    pub(crate) fn partitions(&self) -> Vec<Partition> {
        self.lock().partitions.keys().copied().collect()
    }

    /// What is settled and not committed.
    pub(crate) fn news(&self) -> Vec<(Arc<Assigned>, i64)> {
        let state = self.lock();
        let news = state.partitions.values();
        news.filter_map(|known| Some((Arc::clone(&known.assigned), known.news()?))).collect()
    }

    /// How many deliveries were settled since the last call.
    pub(crate) fn take_settlements(&self) -> usize {
        std::mem::take(&mut self.lock().settlements)
    }

    /// Whether more settlements are to come, and neither a delivery nor a rebalance waits for the committing thread.
    pub(crate) fn can_postpone_commit(&self) -> bool {
        let state = self.lock();
        let is_urgent =
            |account: &Account| !account.is_learnt() || account.is_short() || account.assigned.is_leaving();
        state.partitions.values().any(|account| account.offsets.open() > 0)
            && !state.partitions.values().any(is_urgent)
    }

    /// What goes into the next commit, of all partitions that have something for one.
    pub(crate) fn due(&self, choose: impl FnOnce(Vec<Arc<Assigned>>) -> Vec<Arc<Assigned>>) -> Vec<Due> {
        let mut state = self.lock();
        let due = state.partitions.values().filter(|account| account.is_due());
        let chosen = choose(due.map(|account| Arc::clone(&account.assigned)).collect());
        let accounts = &mut state.partitions;
        chosen.iter().filter_map(|assigned| accounts.get_mut(&assigned.partition())?.due()).collect()
    }

    /// This client will never deliver again, for this reason.
    pub(crate) fn fail(&self, reason: End) {
        let mut state = self.lock();
        // The commits of a mute client get no answer, and a consumer that shuts down waits for its acks without calling
        // `recv`. A source that is being closed asks the broker what it has.
        if matches!(reason, End::Mute(_)) && !state.closed {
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
    fn active(&mut self, partition: Partition) -> Option<&mut Account> {
        self.partitions.get_mut(&partition).filter(|account| !account.assigned.is_leaving())
    }

    /// The partition that an item came over, as long as that assignment lasts.
    fn of(&mut self, item: &Item) -> Option<&mut Account> {
        let known = self.partitions.get_mut(&item.assigned().partition())?;
        Arc::ptr_eq(&known.assigned, item.assigned()).then_some(known)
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
        for account in std::mem::take(&mut self.partitions).into_values() {
            account.assigned.end();
        }
        self.forget(Assigned::is_ended);
    }

    fn forget(&mut self, gone: impl Fn(&Assigned) -> bool) {
        self.ready.retain(|item| !gone(item.assigned()));
        self.held.retain(|_, item| !gone(item.assigned()));
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
