//! Decides when each message of a subscription runs.
//!
//! The scheduler is a synchronous state machine: it receives events and the time, and neither waits nor reads a clock.
//! [`Dispatch`](crate::dispatch::Dispatch) shares it between tasks.
//!
//! Any free lane takes the next delivery whose key is neither in another lane nor held. That keeps a key's messages in order, and a
//! slow key occupies only one lane. Everything here is unacknowledged, so the prefetch bounds its size.

mod amount;
pub(crate) mod breaker;
pub(crate) mod early;
pub(crate) mod holds;
mod in_flight;
mod prefetch;
mod queues;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::DeliveryId;
use aftercommit_core::{Capabilities, Delivery, Message, MessageId, RetryPolicy};
use tokio::time::Instant;

use self::breaker::Breaker;
use self::early::{EarlyEvents, Event};
use self::holds::{HeldBehind, Hold, Holds, Until};
use self::in_flight::InFlight;
use self::prefetch::Prefetch;
use self::queues::Queues;
pub(crate) use self::queues::key_of;
use crate::failures::{Gap, StoredRow};
use crate::job::{Job, PreparedBatch};
use crate::metrics::Metrics;
use crate::settle::action::Action;

pub(crate) struct Scheduler {
    queues: Queues,
    holds: Holds,
    early: EarlyEvents,
    in_flight: InFlight,
    breaker: Breaker,
    batches: Vec<Batch>,
    /// The longest idle first. A woken lane stays here until it takes a batch.
    idle: VecDeque<Idle>,
    /// When the last of the claims that are held elsewhere is checked again.
    recheck_at: Instant,
    prefetch: Prefetch,
    blocks_keys: bool,
    metrics: Arc<Metrics>,
    newest: Option<DeliveryId>,
    is_closed: bool,
}

/// What a lane has returned from its batch. It takes effect when the batch ends, so that no key is in two lanes.
#[derive(Default)]
struct Batch {
    holds: Vec<Hold>,
    requeued: Vec<Delivery>,
    /// Whether the lane has taken a delivery from the broker.
    has_new_messages: bool,
}

struct Idle {
    lane: usize,
    is_woken: bool,
    timer: Option<Instant>,
}

/// What a free lane does.
pub(crate) enum Take {
    Batch(Vec<Delivery>),
    /// Wait to be woken, at most until this time.
    Wait(Option<Instant>),
    Closed,
}

impl Scheduler {
    pub(crate) fn new(
        lanes: usize,
        capabilities: &Capabilities,
        retry: &RetryPolicy,
        breaker: Breaker,
        metrics: Arc<Metrics>,
        now: Instant,
    ) -> Self {
        Self {
            queues: Queues::new(lanes),
            holds: Holds::default(),
            early: EarlyEvents::new(capabilities, retry, now),
            in_flight: InFlight::default(),
            breaker,
            batches: (0..lanes).map(|_| Batch::default()).collect(),
            idle: VecDeque::new(),
            recheck_at: now,
            prefetch: Prefetch::new(*capabilities),
            blocks_keys: retry.blocks_keys(),
            metrics,
            newest: None,
            is_closed: false,
        }
    }

    /// Adds new deliveries. Only the first looks for lost ones, which is enough to bound the queues: a lane skips any that remain.
    pub(crate) fn push(&mut self, deliveries: impl IntoIterator<Item = Delivery>, now: Instant) {
        for (index, delivery) in deliveries.into_iter().enumerate() {
            self.newest = self.newest.max(Some(delivery.id()));
            let Some(delivery) = self.holds.end_if_lost(delivery, &mut self.queues, now) else {
                self.metrics.lost(1);
                continue;
            };
            if index == 0 && self.queues.has_lost_before(&delivery) {
                self.metrics.lost(self.queues.drop_lost());
            }
            if let Some(delivery) = self.holds.append(delivery) {
                self.queues.push_back(delivery, now);
            }
        }
    }

    /// Adds deliveries from the source.
    pub(crate) fn receive(&mut self, deliveries: Vec<Delivery>, now: Instant) {
        deliveries.iter().for_each(|delivery| self.prefetch.record_delivery(delivery));
        self.push(deliveries, now);
    }

    /// Queues deliveries again, in this order and ahead of the other queued deliveries of their keys.
    pub(crate) fn put_back(&mut self, deliveries: Vec<Delivery>, now: Instant) {
        let free = deliveries.into_iter().filter_map(|delivery| self.holds.append(delivery)).collect();
        self.queues.push_front(free, now);
    }

    /// Gives a free lane 1 to `max` deliveries. A partial batch waits until its oldest delivery is `max_wait` old.
    pub(crate) fn take(&mut self, lane: usize, max: usize, max_wait: Duration, now: Instant) -> Take {
        if self.is_closed {
            return Take::Closed;
        }
        self.queues.release(lane, None);
        self.end_holds(now);
        let max = if self.breaker.is_open() { 1 } else { max };
        let due = self.queues.oldest().map(|oldest| {
            let is_ready = max_wait.is_zero() || self.queues.has_full_batch(max);
            self.breaker.next_start().max(if is_ready { now } else { oldest + max_wait })
        });
        let place = self.idle.iter().position(|idle| idle.lane == lane);
        if let Some(place) = place {
            self.idle.remove(place);
        }
        if due.is_some_and(|due| due <= now) {
            let batch = self.queues.take(lane, max, self.idle.len());
            self.batches[lane].has_new_messages = batch.iter().any(is_from_broker);
            return Take::Batch(batch);
        }
        let timer = due.into_iter().chain(self.missing_timer()).min();
        self.idle.insert(place.unwrap_or(self.idle.len()), Idle { lane, is_woken: false, timer });
        Take::Wait(timer)
    }

    /// Gives the next delivery to a lane that is about to commit, if it is selected and no lane is idle.
    pub(crate) fn take_ahead(
        &mut self,
        lane: usize,
        select: impl Fn(&Delivery) -> bool,
        now: Instant,
    ) -> Option<Delivery> {
        if self.is_closed || !self.idle.is_empty() || self.breaker.is_open() {
            return None;
        }
        self.end_holds(now);
        if self.queues.first().is_some_and(select) { self.queues.take(lane, 1, 0).pop() } else { None }
    }

    /// Takes the selected deliveries of a key that the calling lane has.
    pub(crate) fn take_queued(&mut self, key: &[u8], select: impl Fn(&Delivery) -> bool) -> Vec<Delivery> {
        self.queues.take_queued(key, select)
    }

    /// Marks a batch's ids as in flight. A job whose id is in another lane is removed until that lane finishes.
    pub(crate) fn begin(&mut self, batch: &mut PreparedBatch) {
        self.in_flight.enter(batch);
    }

    /// Leaves the jobs that the circuit breaker lets run, and holds the others until it is their turn to probe. Returns those that have
    /// no room here and `may_leave` the client.
    pub(crate) fn admit(
        &mut self,
        lane: usize,
        jobs: &mut Vec<Job>,
        may_leave: impl Fn(&Job) -> bool,
        now: Instant,
    ) -> Vec<Job> {
        for job in jobs.iter_mut() {
            job.admission = self.breaker.admission(job, now);
        }
        let mut surplus = Vec::new();
        if self.breaker.is_open() {
            for job in std::mem::take(jobs) {
                if self.is_blocked(lane, &job) {
                    self.requeue(lane, job.deliveries);
                // A hold would also stop the key's earlier jobs of this batch.
                } else if !jobs.is_empty() || self.breaker.may_run(&job) {
                    jobs.push(job);
                } else if may_leave(&job) && !self.has_room_for_probe(now) {
                    self.breaker.record_surplus(now);
                    surplus.push(job);
                } else {
                    let key = job.key.as_deref().filter(|_| self.blocks_keys);
                    self.hold(lane, key, Until::Probe(now), job.deliveries);
                }
            }
        }
        surplus
    }

    /// There is always room for one, or nothing would notice the end of an outage.
    fn has_room_for_probe(&self, now: Instant) -> bool {
        self.holds.next_probe().is_none() || self.prefetch.is_below(2, &self.holds, now)
    }

    /// Holds deliveries, and behind them all later ones of `key`.
    pub(crate) fn hold(&mut self, lane: usize, key: Option<&[u8]>, until: Until, deliveries: Vec<Delivery>) {
        // Several messages of one key fail together if they were in one call.
        let earlier = self.batches[lane].holds.iter_mut().find(|hold| key.is_some() && hold.key() == key);
        if let Some(earlier) = earlier {
            if let (Until::Due(earlier), Until::Due(due)) = (&mut earlier.until, until) {
                *earlier = due.max(*earlier);
            }
            return earlier.deliveries.extend(deliveries);
        }
        let key = key.map(|key| (key.into(), self.metrics.key_blocked()));
        self.batches[lane].holds.push(Hold { key, until, deliveries: deliveries.into() });
    }

    pub(crate) fn requeue(&mut self, lane: usize, mut deliveries: Vec<Delivery>) {
        self.batches[lane].requeued.append(&mut deliveries);
    }

    /// Requeues the jobs whose key an earlier job of their batch has blocked.
    pub(crate) fn requeue_blocked(&mut self, lane: usize, jobs: &mut Vec<Job>) {
        let blocked =
            jobs.extract_if(.., |job| self.is_blocked(lane, job)).flat_map(|job| job.deliveries).collect();
        self.requeue(lane, blocked);
    }

    fn is_blocked(&self, lane: usize, job: &Job) -> bool {
        let key = job.key.as_deref();
        key.is_some() && self.batches[lane].holds.iter().any(|hold| hold.key() == key)
    }

    /// Ends a lane's batch. `next` is the batch that it has [taken ahead](Self::take_ahead).
    pub(crate) fn finish(
        &mut self,
        lane: usize,
        ids: &[MessageId],
        next: Option<&PreparedBatch>,
        now: Instant,
    ) {
        let Batch { holds, requeued, .. } = std::mem::take(&mut self.batches[lane]);
        self.batches[lane].has_new_messages = next.is_some();
        self.put_back(requeued, now);
        // Otherwise the lane keeps its keys until it takes again, so that a single busy key wakes no other lane.
        if next.is_some() || !holds.is_empty() {
            self.queues.release(lane, next.and_then(|next| next.jobs.first()?.key.as_deref()));
        }
        for hold in holds {
            self.holds.insert(hold, &mut self.queues, now);
        }
        self.leave(ids, now);
    }

    /// Marks ids as no longer in flight, and queues the redeliveries that waited for them.
    pub(crate) fn leave(&mut self, ids: &[MessageId], now: Instant) {
        let waiting = self.in_flight.leave(ids);
        self.push(waiting, now);
    }

    /// Returns the delay for a claim that another transaction holds. `cost` is how long finding that out took. The checks are spread
    /// out, so that any number of them cannot occupy the lanes.
    pub(crate) fn recheck_delay(&mut self, cost: Duration, now: Instant) -> Duration {
        let cost = cost.clamp(Duration::from_millis(50), Duration::from_secs(1));
        self.recheck_at = (self.recheck_at + cost).max(now + cost * 4);
        self.recheck_at - now
    }

    /// Whether a failed probe can wait here. It gets less room than a message that is yet to probe, so that all get a turn.
    pub(crate) fn has_room(&self, now: Instant) -> bool {
        self.prefetch.is_below(4, &self.holds, now)
    }

    pub(crate) fn record_release(&mut self, delay: Duration, message: &Message, now: Instant) {
        self.prefetch.record_release(delay, message, now);
    }

    pub(crate) fn full_reason(&self, now: Instant) -> Option<String> {
        self.prefetch.full_reason(&self.holds, now)
    }

    pub(crate) const fn early(&self) -> &EarlyEvents {
        &self.early
    }

    pub(crate) fn hold_early(&mut self, event: Event) {
        self.early.insert(event);
    }

    /// Records the gap that a job has found, and returns whether its event is overdue.
    pub(crate) fn record_gap(&mut self, job: &Job, gap: &Gap, timeout: Duration, now: Instant) -> bool {
        self.early.observe(&gap.aggregate, gap.last_applied, now);
        job.deliveries.iter().any(|event| self.early.is_overdue(event, gap, timeout, now))
    }

    /// Takes the last applied number of each aggregate, and queues the early events that can run. Returns whether there were any.
    pub(crate) fn record_sequences(&mut self, aggregates: &[String], applied: &[i64], now: Instant) -> bool {
        for (aggregate, last_applied) in aggregates.iter().zip(applied) {
            self.early.observe(aggregate, *last_applied, now);
        }
        self.metrics.lost(self.early.drop_lost());
        let ready = self.early.take_ready(now);
        let has_ready = !ready.is_empty();
        self.put_back(ready, now);
        has_ready
    }

    /// Takes the early events that have to return to the broker.
    pub(crate) fn take_surplus(&mut self, now: Instant) -> Vec<(Delivery, Action)> {
        self.early.take_surplus(self.prefetch.room_for_early(&self.holds, now), now)
    }

    /// Records a failure that may be an outage, and returns whether it spends an attempt.
    pub(crate) fn record_failure(&mut self, job: &Job, error: &str, now: Instant) -> bool {
        self.breaker.record_failure(job, error, now)
    }

    /// Records a failure that spends an attempt because the source is quiet.
    pub(crate) fn record_provisional(&mut self, job: &Job, now: Instant) {
        if self.breaker.is_open() {
            self.check_holds(now);
        }
        self.breaker.record_provisional(job, now);
    }

    /// When the latest successful call that this instance knows of began.
    pub(crate) fn last_success(&self) -> Option<Instant> {
        self.breaker.last_success()
    }

    /// Whether a delivery from the broker is queued, held or in a lane.
    pub(crate) fn has_new_messages(&self) -> bool {
        self.batches.iter().any(|batch| batch.has_new_messages)
            || self.queues.deliveries().chain(self.holds.deliveries()).any(is_from_broker)
    }

    /// The deliveries from the broker that wait behind a held one of their key.
    pub(crate) fn held_behind(&self) -> Option<HeldBehind> {
        self.holds.held_behind()
    }

    pub(crate) const fn take_unshared_success(&mut self) -> Option<Instant> {
        self.breaker.take_unshared()
    }

    /// Records a successful call. `is_shared`: it was read from the database, and may be another instance's.
    pub(crate) fn record_success(&mut self, began: Instant, is_shared: bool, now: Instant) {
        if self.breaker.is_open() {
            self.check_holds(now);
        }
        self.breaker.record_success(began, is_shared, now);
    }

    /// Records a message that ended as neither a success nor a failure, such as a duplicate.
    pub(crate) fn record_no_result(&mut self, id: &MessageId, now: Instant) {
        if self.breaker.refund_probe(id, now) {
            self.check_holds(now);
        }
    }

    pub(crate) const fn is_breaker_open(&self) -> bool {
        self.breaker.is_open()
    }

    /// Records that the source's failing messages are still being retried, on any instance.
    pub(crate) const fn record_retrying(&mut self, now: Instant) {
        self.breaker.record_retrying(now);
    }

    /// Updates the circuit breaker's health, and returns whether messages are still failing.
    pub(crate) fn check_breaker(&mut self, now: Instant) -> bool {
        self.breaker.check(self.in_flight.is_empty(), now)
    }

    /// Follows an event that may end a hold.
    pub(crate) fn check_holds(&mut self, now: Instant) {
        self.holds.check_by(now);
    }

    fn end_holds(&mut self, now: Instant) {
        if self.holds.next_check().is_some_and(|at| at <= now) {
            let ended = self.holds.take_ended(&mut self.breaker, now);
            self.put_back(ended, now);
        }
    }

    /// When the holds are checked next, unless an idle lane wakes up by then.
    fn missing_timer(&self) -> Option<Instant> {
        let is_set =
            |at| self.idle.iter().any(|idle| idle.is_woken || idle.timer.is_some_and(|timer| timer <= at));
        self.holds.next_check().filter(|at| !is_set(*at))
    }

    /// Picks an idle lane if there is work or a timer for one. That lane wakes the next when it takes its batch.
    pub(crate) fn lane_to_wake(&mut self) -> Option<usize> {
        let place = self.idle.iter().position(|idle| !idle.is_woken)?;
        if self.queues.oldest().is_none() && self.missing_timer().is_none() {
            return None;
        }
        self.idle[place].is_woken = true;
        Some(self.idle[place].lane)
    }

    /// Returns the newest delivery so far, and the keys that are queued or in a lane.
    pub(crate) fn keys(&self) -> (Option<DeliveryId>, Vec<Arc<[u8]>>) {
        (self.newest, self.queues.keys())
    }

    /// Lets a partition skip duplicates without waiting a whole turn for each. Takes the partition of each duplicate.
    pub(crate) fn refund_turns(&mut self, partitions: &[Option<u64>]) {
        self.queues.refund_turns(partitions);
    }

    /// Drops the lost deliveries, for which a rebalance may be waiting.
    pub(crate) fn drop_lost(&mut self, now: Instant) {
        self.end_holds(now);
        self.metrics.lost(self.queues.drop_lost());
    }

    /// Whether this many deliveries are queued for each lane.
    pub(crate) const fn has_backlog(&self, per_lane: usize) -> bool {
        self.queues.len() >= per_lane * self.batches.len()
    }

    /// Starts no further batch, and returns the remaining deliveries. A later call returns those that lanes have added since.
    pub(crate) fn close(&mut self) -> Vec<Delivery> {
        self.is_closed = true;
        let mut left = self.in_flight.take_waiting();
        left.extend(self.early.take_all());
        left.extend(self.holds.take_all());
        left.extend(self.queues.take_all());
        left
    }
}

fn is_from_broker(delivery: &Delivery) -> bool {
    StoredRow::of(delivery).is_none()
}
