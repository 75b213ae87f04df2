//! The received messages of a source, and the prefetch and memory budget that bound them.

use std::collections::{BTreeMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Backlog;
use aftercommit_core::driver::Waiting;
use aftercommit_core::driver::budget::Budget;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::lease_handle::{Commands, Leased};

const POLL_LINGER: Duration = Duration::from_millis(25);

/// Feeds poll only while a caller waits here, because every poll delays a close by up to 5 s.
#[derive(Debug)]
pub(super) struct Buffer {
    pub(super) prefetch: usize,
    pub(super) budget: Budget,
    state: Mutex<State>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Waiting<Leased, Instant>,
    /// Every lease, in the order of arrival. Each occupies a prefetch slot.
    leases: BTreeMap<u64, Commands>,
    next_lease: u64,
    caller: Option<Caller>,
    /// The feeds that have not yet had an empty poll.
    undrained: HashSet<String>,
}

#[derive(Clone, Copy, Debug)]
enum Caller {
    Recv,
    Backlog,
}

/// A lease's prefetch slot. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Slot {
    buffer: Arc<Buffer>,
    number: u64,
    /// Whether the message can still be in the buffer.
    pub(super) may_be_buffered: bool,
}

/// Withdraws the caller's demand when its future ends or is cancelled.
struct Demand<'a>(&'a Buffer);

impl Buffer {
    pub(super) fn new(prefetch: usize, memory_budget: Option<usize>) -> Self {
        let changed = Arc::new(Notify::new());
        let on_room = Arc::clone(&changed);
        let budget = Budget::new(memory_budget, move || on_room.notify_waiters());
        Self { prefetch, budget, state: Mutex::default(), changed }
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Evaluates `check` after each change until it succeeds. Its error is when to evaluate it again at the latest.
    async fn until<T>(&self, mut check: impl FnMut(&mut State) -> Result<T, Option<Instant>>) -> T {
        loop {
            let changed = pin!(self.changed.notified());
            let result = check(&mut self.state.lock());
            match result {
                Ok(value) => return value,
                Err(None) => changed.await,
                Err(Some(due)) => drop(timeout_at(due, changed).await),
            }
        }
    }

    fn demand(&self, caller: Caller) -> Demand<'_> {
        self.update(|state| state.caller = Some(caller));
        Demand(self)
    }

    /// Waits for at least one message, and returns up to `max`. Cancel safe.
    pub(super) async fn take(&self, max: usize) -> Vec<Leased> {
        let _demand = self.demand(Caller::Recv);
        self.until(|state| {
            // Concurrent polls can exceed the prefetch. The excess stays here.
            let delivered = state.leases.len().saturating_sub(state.waiting.ready());
            let fresh = self.prefetch.saturating_sub(delivered);
            state.waiting.take_admitted(max, fresh, Instant::now(), |leased| leased.message.admit())
        })
        .await
    }

    /// Waits until a message arrives or every feed has had an empty poll. Cancel safe.
    pub(super) async fn backlog(&self) -> Backlog {
        let _demand = self.demand(Caller::Backlog);
        self.until(|state| match (state.waiting.ready(), state.undrained.is_empty()) {
            (0, true) => Ok(Backlog::Drained),
            (0, false) if state.leases.len() < self.prefetch => Err(None),
            _ => Ok(Backlog::Remaining),
        })
        .await
    }

    /// Waits until `feed` should poll, and returns for how many messages, at most `batch`. Cancel safe.
    ///
    /// A small poll costs almost as much as a full one, so it waits briefly for more free slots. If the feed's polls in
    /// flight have `requested` messages, another one needs room for those and for a whole batch.
    pub(super) async fn until_wanted(&self, feed: &str, batch: usize, requested: usize) -> usize {
        let mut latest = None;
        self.until(|state| {
            let is_wanted = match state.caller {
                Some(Caller::Recv) => true,
                Some(Caller::Backlog) => state.undrained.contains(feed),
                None => false,
            };
            let free = self.prefetch.saturating_sub(state.leases.len() + requested);
            if !is_wanted || free == 0 || self.budget.room() == 0 || (requested > 0 && free < batch) {
                return Err(None);
            }
            let now = Instant::now();
            let latest = *latest.get_or_insert(now + POLL_LINGER);
            if free >= batch.min(self.prefetch / 2) || now >= latest {
                Ok(free.min(batch))
            } else {
                Err(Some(latest))
            }
        })
        .await
    }

    pub(super) fn set_drained(&self, feed: &str, is_drained: bool) {
        self.update(|state| {
            if is_drained { state.undrained.remove(feed) } else { state.undrained.insert(feed.to_owned()) }
        });
    }

    /// Occupies a slot. With `ready`, the message becomes available in the same step, so it never counts as delivered.
    /// Call [`admitted`](Self::admitted) after the last message of a poll.
    pub(super) fn admit(self: &Arc<Self>, commands: Commands, ready: Option<Leased>) -> Slot {
        let mut state = self.state.lock();
        state.next_lease += 1;
        let number = state.next_lease;
        state.leases.insert(number, commands);
        ready.into_iter().for_each(|leased| state.waiting.put(leased));
        Slot { buffer: Arc::clone(self), number, may_be_buffered: true }
    }

    pub(super) fn admitted(&self) {
        self.changed.notify_waiters();
    }

    /// Makes a message that already has a slot available at `due`.
    pub(super) fn hold(&self, leased: Leased, due: Instant) {
        self.update(|state| state.waiting.hold(leased, due));
    }

    pub(super) fn leases(&self) -> Vec<Commands> {
        self.state.lock().leases.values().cloned().collect()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.buffer.update(|state| {
            if let Some(commands) = state.leases.remove(&self.number)
                && self.may_be_buffered
            {
                state.waiting.retain(|leased| !leased.lease.is(&commands));
            }
        });
    }
}

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        self.0.state.lock().caller = None;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_polls_stay_within_the_prefetch() {
        let buffer = Arc::new(Buffer::new(100, None));
        let _demand = buffer.demand(Caller::Recv);
        let wanted =
            async |requested| timeout(POLL_LINGER * 2, buffer.until_wanted("feed", 32, requested)).await.ok();
        assert_eq!([wanted(0).await, wanted(64).await, wanted(96).await], [Some(32), Some(32), None]);

        let _slots: Vec<_> = (0..90).map(|_| buffer.admit(mpsc::unbounded_channel().0, None)).collect();
        assert_eq!([wanted(0).await, wanted(32).await], [Some(10), None]);
    }
}
