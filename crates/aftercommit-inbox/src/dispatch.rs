//! Distributes deliveries from the source to the lanes.

pub(crate) mod blocked;
mod in_flight;
mod queues;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Delivery, DeliveryId, MessageId};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lane::job::PreparedBatch;
use blocked::{Blocked, DeadLetterGuard, Until};
use in_flight::InFlight;
use queues::Queues;
pub(crate) use queues::key_of;

const BACKLOG_PER_LANE: usize = 10;

/// The queues between the source and the lanes.
///
/// Any free lane takes the next delivery whose key no other lane has. That keeps a key's messages in order, and a slow key
/// occupies only one lane. The prefetch bounds the size: everything queued is unsettled, and deliveries lost in a reconnect are
/// dropped when new ones arrive.
#[derive(Debug)]
pub(crate) struct Dispatch {
    state: Mutex<State>,
    wake: Vec<Arc<Notify>>,
}

#[derive(Debug)]
struct State {
    queues: Queues,
    /// Keys that wait behind a failed message, or behind one that is in flight elsewhere.
    blocked: Blocked,
    /// Idle lanes, the longest idle first. A woken lane stays here until it takes a batch.
    idle: VecDeque<Idle>,
    in_flight: InFlight,
    is_partitioned: bool,
    newest: Option<DeliveryId>,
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
            queues: Queues::new(lanes),
            blocked: Blocked::default(),
            idle: VecDeque::new(),
            in_flight: InFlight::default(),
            is_partitioned: false,
            newest: None,
            closed: false,
        };
        Self { state: Mutex::new(state), wake: (0..lanes).map(|_| Arc::default()).collect() }
    }

    pub(crate) const fn lanes(&self) -> usize {
        self.wake.len()
    }

    /// Whether the source names the partitions of its deliveries.
    pub(crate) fn is_partitioned(&self) -> bool {
        self.lock().is_partitioned
    }

    /// Adds deliveries, and returns how many lost ones it dropped.
    pub(crate) fn push(&self, deliveries: impl IntoIterator<Item = Delivery>) -> usize {
        let mut state = self.lock();
        let now = Instant::now();
        let deliveries = deliveries.into_iter().enumerate();
        let dropped = deliveries.map(|(index, delivery)| state.push(now, delivery, index == 0)).sum();
        let woken = state.wake();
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
                let State { queues, blocked, idle, .. } = &mut *state;
                queues.release(lane);
                let next_check = blocked.unblock(queues);
                let due = queues.oldest().map(|oldest| oldest + max_wait);
                if due.is_some_and(|due| due <= Instant::now() || queues.has_full_batch(max)) {
                    idle.retain(|idle| idle.lane != lane);
                    let taken = queues.take(lane, max, idle.len());
                    let woken = state.wake();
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

    /// Takes the next delivery for a lane that still has a batch, if it is selected and no lane is idle.
    pub(crate) fn take_ahead(&self, lane: usize, select: impl Fn(&Delivery) -> bool) -> Option<Delivery> {
        let mut state = self.lock();
        let State { queues, blocked, idle, closed, .. } = &mut *state;
        if *closed || !idle.is_empty() {
            return None;
        }
        blocked.unblock(queues);
        queues.first().is_some_and(select).then(|| queues.take(lane, 1, 0).pop())?
    }

    /// Ends a lane's batch, apart from the key of the delivery that it has taken ahead.
    pub(crate) fn release_except(&self, lane: usize, key: Option<&[u8]>) {
        let mut state = self.lock();
        state.queues.release_except(lane, key);
        let woken = state.wake();
        drop(state);
        self.wake_up(woken);
    }

    /// Returns the newest delivery so far, and the keys that are queued or in a lane.
    pub(crate) fn keys(&self) -> (Option<DeliveryId>, Vec<Arc<[u8]>>) {
        let state = self.lock();
        (state.newest, state.queues.keys())
    }

    /// Takes the selected deliveries of a key that the calling lane has.
    pub(crate) fn take_queued(&self, key: &[u8], select: impl Fn(&Delivery) -> bool) -> Vec<Delivery> {
        self.lock().queues.take_queued(key, select)
    }

    /// Lets a partition skip duplicates without waiting a whole turn for each. Takes the partition of each duplicate.
    pub(crate) fn refund_turns(&self, partitions: &[Option<u64>]) {
        self.lock().queues.refund_turns(partitions);
    }

    /// Queues deliveries again, in this order and ahead of the other queued deliveries of their keys.
    pub(crate) fn put_back(&self, deliveries: Vec<Delivery>) {
        let mut state = self.lock();
        let free = Vec::from_iter(deliveries.into_iter().filter_map(|delivery| state.blocked.hold(delivery)));
        state.queues.push_front(free.into());
        let woken = state.wake();
        drop(state);
        self.wake_up(woken);
    }

    /// Drops the lost deliveries, for which a rebalance may be waiting, and returns their number.
    pub(crate) fn drop_lost(&self) -> usize {
        self.lock().queues.drop_lost()
    }

    /// Whether the lanes have enough queued work that slightly later acknowledgements will not leave them idle.
    pub(crate) fn has_backlog(&self) -> bool {
        self.lock().queues.len() >= BACKLOG_PER_LANE * self.lanes()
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
        let State { queues, blocked, idle, .. } = &mut *state;
        queues.release(lane);
        blocked.merge(blocked_keys, queues);
        // Any idle lane may be the only free one when a key unblocks, so each must set its timer.
        self.wake_up(idle.iter().map(|idle| idle.lane));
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
        (state.blocked.delivery_count(), state.blocked.next_due())
    }

    /// Returns the size of the deliveries of blocked keys.
    pub(crate) fn blocked_bytes(&self) -> usize {
        self.lock().blocked.bytes()
    }

    /// Ends every `take` and returns the remaining deliveries. A later call returns those that lanes have added since.
    pub(crate) fn close(&self) -> Vec<Delivery> {
        let mut state = self.lock();
        state.closed = true;
        let mut left = state.in_flight.take_waiting();
        left.extend(state.blocked.take_all());
        left.extend(state.queues.take_all());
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
    /// Returns the number of lost deliveries dropped. Only the first of a poll looks for those, which is enough to bound the queues:
    /// a lane skips any that remain.
    fn push(&mut self, now: Instant, delivery: Delivery, is_first: bool) -> usize {
        self.newest = self.newest.max(Some(delivery.id()));
        self.is_partitioned |= delivery.partition_hash().is_some();
        let Some(delivery) = self.blocked.unblock_if_lost(delivery, &mut self.queues) else { return 1 };
        let dropped =
            if is_first && self.queues.has_lost_before(&delivery) { self.queues.drop_lost() } else { 0 };
        if let Some(delivery) = self.blocked.hold(delivery) {
            self.queues.push_back(delivery, now);
        }
        dropped
    }

    /// Picks an idle lane to wake, if there is work for one. That lane wakes the next when it takes its batch.
    fn wake(&mut self) -> Option<usize> {
        self.queues.oldest()?;
        let idle = self.idle.iter_mut().find(|idle| !idle.woken)?;
        idle.woken = true;
        Some(idle.lane)
    }

    fn mark_idle(&mut self, lane: usize) {
        match self.idle.iter_mut().find(|idle| idle.lane == lane) {
            Some(idle) => idle.woken = false,
            None => self.idle.push_back(Idle { lane, woken: false }),
        }
    }
}

#[cfg(test)]
mod tests;
