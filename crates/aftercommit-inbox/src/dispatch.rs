//! Distributes deliveries from the source to the lanes.

pub(crate) mod blocked;
mod in_flight;
mod owners;

use std::collections::VecDeque;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Delivery, MessageId};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lane::job::PreparedBatch;
use blocked::{Blocked, DeadLetterGuard, Queue, Until};
use in_flight::InFlight;
use owners::Owners;

const BACKLOG_PER_LANE: usize = 10;

/// The queues between the source and the lanes.
///
/// A key has one lane at a time, which keeps its messages in order. Messages without a key go to any free lane. The
/// prefetch bounds the size: everything queued is unsettled, and deliveries lost in a reconnect are dropped when new
/// ones arrive.
#[derive(Debug)]
pub(crate) struct Dispatch {
    state: Mutex<State>,
    wake: Vec<Arc<Notify>>,
}

#[derive(Debug)]
struct State {
    shared: Queue,
    keyed: Vec<Queue>,
    /// Keys that wait behind a failed message, or behind one that is in flight elsewhere.
    blocked: Vec<Blocked>,
    /// `None` where a key's hash chooses its lane.
    owners: Option<Owners>,
    /// Idle lanes, the longest idle first. A woken lane stays here until it takes a batch.
    idle: VecDeque<Idle>,
    in_flight: InFlight,
    /// Lost deliveries that were dropped, and not yet reported by [`Dispatch::push`].
    lost: usize,
    closed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Idle {
    lane: usize,
    woken: bool,
}

impl Dispatch {
    pub(crate) fn new(lanes: usize) -> Self {
        let state = State {
            shared: VecDeque::new(),
            keyed: (0..lanes).map(|_| VecDeque::new()).collect(),
            blocked: (0..lanes).map(|_| Blocked::default()).collect(),
            owners: None,
            idle: VecDeque::new(),
            in_flight: InFlight::default(),
            lost: 0,
            closed: false,
        };
        Self { state: Mutex::new(state), wake: (0..lanes).map(|_| Arc::default()).collect() }
    }

    /// Assigns a key to the next free lane instead of by its hash, so that a slow handler delays no other key.
    pub(crate) fn with_free_lanes(lanes: usize) -> Self {
        let dispatch = Self::new(lanes);
        dispatch.lock().owners = Some(Owners::new(lanes));
        dispatch
    }

    /// Adds deliveries, and returns how many lost ones it dropped.
    pub(crate) fn push(&self, deliveries: impl IntoIterator<Item = Delivery>) -> usize {
        let mut state = self.lock();
        let now = Instant::now();
        let (mut dropped, mut woken) = (std::mem::take(&mut state.lost), Vec::new());
        for delivery in deliveries {
            if let (Some(key), None) = (&delivery.message.key, &state.owners) {
                let lane = lane_of(key, state.keyed.len());
                dropped += state.push_keyed(lane, now, delivery);
                woken.extend(state.wake(|idle| idle.lane == lane));
            } else {
                dropped += drop_lost(&mut state.shared);
                state.shared.push_back((now, delivery));
                woken.extend(state.wake(|_| true));
            }
        }
        drop(state);
        self.wake_up(woken);
        dropped
    }

    /// Waits for 1 to `max` deliveries for a lane. A partial batch waits until its oldest delivery is `max_wait` old.
    /// Returns `None` once closed, even if deliveries remain.
    pub(crate) async fn take(&self, lane: usize, max: usize, max_wait: Duration) -> Option<Vec<Delivery>> {
        loop {
            let wake_at = {
                let mut state = self.lock();
                if state.closed {
                    return None;
                }
                let owners = state.assign_keys(lane);
                self.wake_up(owners);
                let next_check = state.unblock(lane);
                let waiting = state.keyed[lane].len() + state.shared.len();
                let due = state.oldest(lane).map(|oldest| oldest + max_wait);
                let is_due = due.is_some_and(|due| waiting >= max || due <= Instant::now());
                if is_due {
                    let taken = state.drain(lane, max);
                    let left = !state.shared.is_empty();
                    let woken = if left { state.wake(|_| true) } else { None };
                    drop(state);
                    self.wake_up(woken);
                    return Some(taken);
                }
                state.mark_idle(lane);
                [due, next_check].into_iter().flatten().min()
            };
            let woken = self.wake[lane].notified();
            match wake_at {
                // A spurious wake-up is harmless: the loop checks again.
                Some(due) => drop(tokio::time::timeout_at(due, woken).await),
                None => woken.await,
            }
        }
    }

    /// Whether the lanes have enough queued work that slightly later acknowledgements will not leave them idle.
    pub(crate) fn has_backlog(&self) -> bool {
        let state = self.lock();
        let queued = state.shared.len() + state.keyed.iter().map(VecDeque::len).sum::<usize>();
        queued >= BACKLOG_PER_LANE * state.keyed.len()
    }

    /// Marks a batch as in flight. Jobs that another lane is handling are removed, and dispatched again when it
    /// finishes.
    pub(crate) fn begin(&self, batch: &mut PreparedBatch) -> Vec<MessageId> {
        self.lock().in_flight.enter(batch)
    }

    /// Marks the ids as no longer in flight. Returns the number of lost deliveries dropped.
    pub(crate) fn done(&self, ids: &[MessageId]) -> usize {
        let waiting = self.lock().in_flight.leave(ids);
        if waiting.is_empty() { 0 } else { self.push(waiting) }
    }

    /// Takes the keys that a lane's batch left blocked. Queued and future deliveries of these keys wait behind them.
    pub(crate) fn block(&self, lane: usize, blocked_keys: &mut Blocked) {
        let mut state = self.lock();
        let state = &mut *state;
        state.blocked[lane].merge(blocked_keys, &mut state.keyed[lane]);
    }

    /// Returns a guard for a message being dead-lettered, and the condition that blocks its key until the guard is
    /// dropped.
    pub(crate) fn dead_letter_guard(&self, lane: usize) -> (Arc<DeadLetterGuard>, Until) {
        let key_guard = Arc::new(DeadLetterGuard(Arc::clone(&self.wake[lane])));
        let until = Until::DeadLettered(Arc::downgrade(&key_guard));
        (key_guard, until)
    }

    /// Returns the number of deliveries of blocked keys, the failed ones included, and when the first key unblocks.
    pub(crate) fn blocked_deliveries(&self) -> (usize, Option<Instant>) {
        let state = self.lock();
        let delivery_count = state.blocked.iter().map(Blocked::delivery_count).sum();
        (delivery_count, state.blocked.iter().filter_map(Blocked::next_due).min())
    }

    /// Returns the size of the deliveries of blocked keys.
    pub(crate) fn blocked_bytes(&self) -> usize {
        self.lock().blocked.iter().map(Blocked::bytes).sum()
    }

    /// Ends every `take` and returns the remaining deliveries. A later call returns those that lanes have added since.
    pub(crate) fn close(&self) -> Vec<Delivery> {
        let mut state = self.lock();
        state.closed = true;
        let shared = std::mem::take(&mut state.shared);
        let keyed = state.keyed.iter_mut().flat_map(std::mem::take);
        let queued: Vec<_> = keyed.chain(shared).map(|(_, delivery)| delivery).collect();
        let mut left = state.in_flight.take_waiting();
        left.extend(state.blocked.iter_mut().flat_map(Blocked::take_all));
        left.extend(queued);
        drop(state);
        for lane in &self.wake {
            lane.notify_one();
        }
        left
    }

    fn wake_up(&self, lanes: impl IntoIterator<Item = usize>) {
        for lane in lanes {
            self.wake[lane].notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the number of lost deliveries dropped.
    fn push_keyed(&mut self, lane: usize, now: Instant, delivery: Delivery) -> usize {
        let (blocked, queue) = (&mut self.blocked[lane], &mut self.keyed[lane]);
        let delivery = blocked.unblock_if_lost(delivery, queue);
        let dropped = drop_lost(queue) + usize::from(delivery.is_none());
        if let Some(delivery) = delivery.and_then(|delivery| blocked.hold(delivery)) {
            queue.push_back((now, delivery));
        }
        dropped
    }

    /// Unblocks the keys that are due. Returns when to check again.
    fn unblock(&mut self, lane: usize) -> Option<Instant> {
        self.blocked[lane].unblock(&mut self.keyed[lane])
    }

    /// Picks an eligible idle lane that has not been woken yet.
    fn wake(&mut self, is_eligible: impl Fn(Idle) -> bool) -> Option<usize> {
        let idle = self.idle.iter_mut().find(|idle| !idle.woken && is_eligible(**idle))?;
        idle.woken = true;
        Some(idle.lane)
    }

    fn mark_idle(&mut self, lane: usize) {
        match self.idle.iter_mut().find(|idle| idle.lane == lane) {
            Some(idle) => idle.woken = false,
            None => self.idle.push_back(Idle { lane, woken: false }),
        }
    }

    fn oldest(&self, lane: usize) -> Option<Instant> {
        [self.keyed[lane].front(), self.shared.front()].into_iter().flatten().map(|(at, _)| *at).min()
    }

    /// Takes a batch, oldest first. While other lanes are idle it takes only a fair share of the shared queue: the
    /// database is then not the bottleneck, and a larger batch would only add latency.
    fn drain(&mut self, lane: usize, max: usize) -> Vec<Delivery> {
        self.idle.retain(|idle| idle.lane != lane);
        let others = self.idle.len();
        let mut fair = self.shared.len().div_ceil(others + 1);
        let mut taken = Vec::with_capacity(max.min(self.keyed[lane].len() + fair));
        while taken.len() < max {
            let own = self.keyed[lane].front().map(|(at, _)| *at);
            let shared = self
                .shared
                .front()
                .filter(|(_, next)| fair > 0 && next.message.key.is_none())
                .map(|(at, _)| *at);
            let next = match (own, shared) {
                (Some(own), Some(shared)) if shared < own => self.shared.pop_front(),
                (Some(_), _) => self.keyed[lane].pop_front(),
                (None, Some(_)) => self.shared.pop_front(),
                (None, None) => break,
            };
            let Some((_, delivery)) = next else { break };
            if delivery.message.key.is_none() {
                fair -= 1;
            }
            taken.push(delivery);
        }
        taken
    }
}

/// Deliveries of one connection are lost together, so checking the oldest is enough to skip the scan.
fn drop_lost(queue: &mut Queue) -> usize {
    if !queue.front().is_some_and(|(_, delivery)| delivery.is_lost()) {
        return 0;
    }
    let before = queue.len();
    queue.retain(|(_, delivery)| !delivery.is_lost());
    before - queue.len()
}

fn lane_of(key: &[u8], lanes: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    // The remainder is below `lanes`, which is a usize.
    usize::try_from(hasher.finish() % lanes.max(1) as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests;
