//! The early events in memory, and how long each aggregate has been without progress.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{Capabilities, Delay, Delivery, Order, Redelivered, Redelivery, RetryPolicy};
use tokio::time::Instant;

use super::amount::Amount;
use crate::failures::Gap;
use crate::job::is_retry_copy;
use crate::settle::action::Action;

/// How long early events may fill the prefetch without progress. Until then it slows an instance that is ahead of the others.
pub(crate) const MAX_STALL: Duration = Duration::from_secs(5);

/// After this long an event is replaced by a copy, so that it reaches no timeout of the broker and holds back no offset.
const MAX_HOLD: Duration = Duration::from_secs(60);

/// The same for an original on a source that orders by key, which may deliver nothing of the key until it is acknowledged.
const MAX_ORDERED_HOLD: Duration = Duration::from_millis(200);

/// The minimum time between an event's returns to the broker, where no retry tier delays it. It grows in a long stall.
const MIN_CYCLE: Duration = Duration::from_secs(1);

pub(crate) struct EarlyEvents {
    capabilities: Capabilities,
    shortest_tier: Option<Duration>,
    /// How long the progress of an aggregate is kept after its last event, which may be in any retry tier.
    progress_expiry: Duration,
    events: Vec<Event>,
    progress: HashMap<String, Progress>,
    /// When any aggregate last advanced, or the first event arrived.
    active_at: Instant,
    pruned_at: Instant,
}

pub(crate) struct Event {
    pub(crate) gap: Gap,
    pub(crate) timeout: Duration,
    pub(crate) held_at: Instant,
    /// It spends no further attempt before this time.
    pub(crate) retry_at: Instant,
    pub(crate) delivery: Delivery,
    pub(crate) diagnostics: Box<Diagnostics>,
}

#[derive(Clone, Copy)]
struct Progress {
    last_applied: i64,
    since: Instant,
    seen_at: Instant,
}

impl EarlyEvents {
    pub(super) fn new(capabilities: &Capabilities, retry: &RetryPolicy, now: Instant) -> Self {
        Self {
            capabilities: *capabilities,
            shortest_tier: retry.tiers().first().copied(),
            progress_expiry: retry.longest().saturating_mul(2).max(Duration::from_hours(1)),
            events: Vec::new(),
            progress: HashMap::new(),
            active_at: now,
            pruned_at: now,
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn observe(&mut self, aggregate: &str, last_applied: i64, now: Instant) {
        let current = Progress { last_applied, since: now, seen_at: now };
        let known = self.progress.entry(aggregate.to_owned()).or_insert(current);
        if known.last_applied != last_applied {
            *known = current;
            self.active_at = now;
        }
        known.seen_at = now;
    }

    pub(super) fn insert(&mut self, event: Event) {
        let gap = &event.gap;
        let now = event.held_at;
        if now - self.pruned_at >= MAX_HOLD {
            self.progress.retain(|_, known| now - known.seen_at < self.progress_expiry);
            self.pruned_at = now;
        }
        self.observe(&gap.aggregate, gap.last_applied, now);
        if self.events.is_empty() {
            self.active_at = now;
        }
        self.events.push(event);
    }

    pub(crate) fn aggregates(&self) -> Vec<String> {
        let distinct: BTreeSet<_> = self.events.iter().map(|event| &event.gap.aggregate).collect();
        distinct.into_iter().cloned().collect()
    }

    pub(super) fn drop_lost(&mut self) -> usize {
        self.events.extract_if(.., |event| event.delivery.is_lost()).count()
    }

    pub(super) fn take_all(&mut self) -> Vec<Delivery> {
        self.events.drain(..).map(|event| event.delivery).collect()
    }

    fn stalled_for(&self, gap: &Gap, now: Instant) -> Duration {
        self.progress.get(&gap.aggregate).map_or(Duration::ZERO, |known| now - known.since)
    }

    /// An event is overdue only after it has returned through the broker, because its predecessor may have been queued behind it.
    pub(super) fn is_overdue(&self, event: &Delivery, gap: &Gap, timeout: Duration, now: Instant) -> bool {
        self.stalled_for(gap, now) >= timeout && has_returned(event)
    }

    /// Takes the events that are next in their sequence or overdue, in sequence order.
    pub(super) fn take_ready(&mut self, now: Instant) -> Vec<Delivery> {
        let mut ready = Vec::new();
        let mut reached = HashMap::new();
        self.events.sort_by_key(|event| event.gap.sequence);
        for event in std::mem::take(&mut self.events) {
            let aggregate = &event.gap.aggregate;
            let sequence = event.gap.sequence;
            let applied = self.progress.get(aggregate).map_or(0, |known| known.last_applied);
            if sequence - 1 <= applied.max(reached.get(aggregate).copied().unwrap_or(0)) {
                // A key's events run one after another, so the successor can follow at once.
                reached.insert(event.gap.aggregate, event.delivery.ordering_key().map_or(0, |_| sequence));
                ready.push(event.delivery);
            } else if event.retry_at <= now
                && self.is_overdue(&event.delivery, &event.gap, event.timeout, now)
            {
                ready.push(event.delivery);
            } else {
                self.events.push(event);
            }
        }
        for aggregate in reached.keys() {
            self.progress.remove(aggregate);
        }
        ready
    }

    /// Takes the events that have been held for too long, and the stalled ones beyond `room`.
    pub(super) fn take_surplus(&mut self, room: Amount, now: Instant) -> Vec<(Delivery, Action)> {
        let mut events = std::mem::take(&mut self.events);
        let mut surplus = Vec::new();
        // Those that are likely to run first are kept.
        events.sort_by_cached_key(|event| (self.stalled_for(&event.gap, now), event.gap.sequence));
        let mut bytes = 0;
        for event in events {
            let held = now - event.held_at;
            let stalled = self.stalled_for(&event.gap, now);
            let has_returned = has_returned(&event.delivery);
            let size = event.delivery.message.size();
            let fits = self.events.len() < room.count && bytes + size <= room.bytes;
            let is_surplus = !fits && stalled.max(now - self.active_at) >= MAX_STALL;
            let max_hold = match self.capabilities.order {
                Order::PerKey if !has_returned => MAX_ORDERED_HOLD,
                _ => self.capabilities.delay.longest().clamp(MIN_CYCLE, MAX_HOLD),
            };
            let max_surplus_hold = (stalled / 60).clamp(MIN_CYCLE, MAX_STALL);
            let is_held_too_long = held >= max_hold || (is_surplus && held >= max_surplus_hold);
            let needs_first_return = !has_returned && (is_surplus || stalled >= event.timeout);
            if is_surplus && let Some(tier) = self.shortest_tier {
                surplus.push(self.requeue(event, tier));
            } else if is_held_too_long || needs_first_return {
                surplus.push(self.requeue(event, Duration::ZERO));
            } else {
                bytes += size;
                self.events.push(event);
            }
        }
        surplus
    }

    fn requeue(&self, event: Event, delay: Duration) -> (Delivery, Action) {
        let action = match self.capabilities.delay {
            Delay::Native { longest } => {
                Action::Release(Redelivery::After(delay.max(MIN_CYCLE).min(longest)))
            }
            _ => Action::MoveToTier { diagnostics: event.diagnostics, delay },
        };
        (event.delivery, action)
    }
}

fn has_returned(delivery: &Delivery) -> bool {
    delivery.redelivered == Redelivered::Yes || is_retry_copy(&delivery.message)
}

#[cfg(test)]
mod tests;
