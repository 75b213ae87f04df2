//! The circuit breaker of one subscription. docs/guides/outages.md states its rule.
//!
//! A bad message and an outage differ only in what happens to other messages. So a failure spends an attempt only if a message has
//! succeeded since the failing one first failed, or last spent one. Other failures are *uncounted*, and a run of them opens the breaker.
//!
//! A quiet source has no other messages to compare with. Its few failing ones spend [provisional](crate::failures::auto_replays) attempts.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit_core::driver::key_rule::keyless_partition;
use aftercommit_core::driver::{DeliveryId, Next, inert};
use aftercommit_core::{ConsumerName, Failure, FailureClass, MessageId, RetryPolicy, Signal, Subscription};
use metrics::Gauge;
use tokio::time::Instant;

use crate::failures::stored_rows;
use crate::job::{Admission, Failed, Job};
use crate::lease::Refused;
use crate::metrics::{name, source_gauge};

/// The name in health checks.
pub(crate) const PART: &str = "circuit breaker";
/// How often instances exchange the time of their last success.
pub(crate) const SHARE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest delay after an uncounted failure.
const MAX_PROBE_DELAY: Duration = Duration::from_secs(5);
/// How many of the messages that have already failed an open breaker lets run within that delay.
const PROBES_PER_DELAY: u32 = 5;
/// This many new messages fail at full speed, so that a run of bad ones passes quickly. Each further one adds the interval.
const MAX_UNPACED: u32 = 2000;
const NEW_MESSAGE_INTERVAL: Duration = Duration::from_millis(100);
/// Paces the messages that return to the broker without a probe, since each costs a publish.
const SURPLUS_INTERVAL: Duration = Duration::from_millis(20);
/// How long messages fail before health reports it. Another instance's success becomes known within this time.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// After this long without a failure, the failing messages have been removed, or the broker has moved them to other instances.
const IDLE_AFTER: Duration = Duration::from_secs(20);
/// A message that is forgotten only has one more uncounted failure.
const MAX_REMEMBERED: usize = 1 << 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) selection: Selection,
    /// Narrows the selection for messages that have no key and run one at a time. No other can succeed while one of them fails.
    pub(crate) keyless: Selection,
    pub(crate) threshold: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { selection: Selection::All, keyless: Selection::All, threshold: 5 }
    }
}

impl Settings {
    pub(crate) fn selects(self, job: &Job, failed: &Failed) -> bool {
        let is_keyless = job.key.as_deref().and_then(keyless_partition).is_some();
        self.selection.selects(failed) && (!is_keyless || self.keyless.selects(failed))
    }
}

/// The transient failures and [refusals](Refused) that may be an outage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selection {
    None,
    All,
    If(fn(&Failure) -> bool),
}

impl Selection {
    fn selects(self, failed: &Failed) -> bool {
        let is_ordinary = failed.early.is_none() && !failed.broke_transaction && !failed.is_final;
        let may_be_outage = failed.class == FailureClass::Transient || failed.is_caused_by::<Refused>();
        is_ordinary
            && may_be_outage
            && match self {
                Self::None => false,
                Self::All => true,
                Self::If(is_outage) => failed.returned.as_deref().is_some_and(is_outage),
            }
    }
}

pub(crate) struct Breaker {
    settings: Settings,
    consumer: ConsumerName,
    retry: RetryPolicy,
    /// When the latest successful call of any instance began.
    succeeded_at: Instant,
    /// Whether that is a success, rather than the start of the run.
    has_succeeded: bool,
    /// The same time for this instance, until it is shared.
    unshared: Option<Instant>,
    /// When each message first failed or last spent an attempt, by the hash of its id.
    failed_at: BTreeMap<u64, Instant>,
    /// The uncounted failures since the last success, and how many of them were a message's first.
    failures: u32,
    new_failures: u32,
    /// Whether one message has failed for as long as the threshold's failures may take. Slow calls would otherwise delay the report.
    has_lasting_failure: bool,
    failing: Option<Failing>,
    last_error: String,
    probe: Option<DeliveryId>,
    next_probe: Instant,
    next_start: Instant,
    pub(crate) signal: Signal,
    gauge: Gauge,
}

struct Failing {
    since: Instant,
    last_at: Instant,
}

/// The delay after an uncounted failure.
pub(crate) fn probe_delay(retry: &RetryPolicy) -> Duration {
    match retry.next(FailureClass::Transient, 1) {
        Next::After(delay) => delay.min(MAX_PROBE_DELAY),
        Next::Exhausted => MAX_PROBE_DELAY,
    }
}

fn hash(id: &MessageId) -> u64 {
    foldhash::quality::FixedState::default().hash_one(id)
}

impl Breaker {
    pub(crate) fn new(
        settings: Settings,
        subscription: &Subscription,
        product: &'static str,
        now: Instant,
    ) -> Self {
        let signal = Signal::up(PART);
        Self {
            settings,
            consumer: subscription.consumer.clone(),
            retry: subscription.retry.clone(),
            succeeded_at: now,
            has_succeeded: false,
            unshared: None,
            failed_at: BTreeMap::new(),
            failures: 0,
            new_failures: 0,
            has_lasting_failure: false,
            failing: None,
            last_error: String::new(),
            probe: None,
            next_probe: now,
            next_start: now,
            signal,
            gauge: source_gauge(name::CIRCUIT_OPEN, subscription, product),
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.failures >= self.settings.threshold || self.has_lasting_failure
    }

    /// No batch starts before this time.
    pub(super) const fn next_start(&self) -> Instant {
        self.next_start
    }

    pub(super) const fn next_probe(&self) -> Instant {
        self.next_probe
    }

    pub(super) fn last_success(&self) -> Option<Instant> {
        self.has_succeeded.then_some(self.succeeded_at)
    }

    pub(super) fn admission(&self, job: &Job, now: Instant) -> Option<Admission> {
        if matches!(self.settings.selection, Selection::None) {
            return None;
        }
        let failed_at = self.failed_at.get(&hash(job.counter_key()));
        let follows_success = failed_at.is_some_and(|at| *at < self.succeeded_at)
            || stored_rows(&job.deliveries).any(|row| row.follows_success);
        Some(Admission { at: now, follows_success, is_during_outage: self.is_open() })
    }

    /// Makes this delivery the probe, if one is due.
    pub(super) fn grant_probe(&mut self, delivery: DeliveryId, now: Instant) -> bool {
        let is_due = self.next_probe <= now;
        if is_due {
            self.probe = Some(delivery);
            self.next_probe = now + probe_delay(&self.retry) / PROBES_PER_DELAY;
        }
        is_due
    }

    /// If the message ran as a probe, forgets it and makes the next probe due.
    pub(super) fn refund_probe(&mut self, id: &MessageId, now: Instant) -> bool {
        if !self.is_open() {
            return false;
        }
        let was_probe = self.failed_at.remove(&hash(id)).is_some();
        if was_probe {
            self.next_probe = now;
        }
        was_probe
    }

    /// Whether a job runs although the breaker is open: it has not failed yet, or is the probe.
    pub(super) fn may_run(&mut self, job: &Job) -> bool {
        if !self.failed_at.contains_key(&hash(job.counter_key())) {
            return true;
        }
        let is_probe = job.deliveries.iter().any(|it| Some(it.id()) == self.probe);
        if is_probe {
            self.probe = None;
        }
        is_probe
    }

    /// Records that the source's failing messages are still being retried, on any instance.
    pub(super) const fn record_retrying(&mut self, now: Instant) {
        if let Some(failing) = &mut self.failing {
            failing.last_at = now;
        }
    }

    pub(super) fn record_surplus(&mut self, now: Instant) {
        self.next_start = self.next_start.max(now) + SURPLUS_INTERVAL;
    }

    pub(super) fn record_success(&mut self, began: Instant, is_shared: bool, now: Instant) {
        if !is_shared {
            self.unshared = self.unshared.max(Some(began));
        } else if began <= self.succeeded_at + SHARE_INTERVAL / 2 {
            // It is already known. The time of one success varies with the duration of the query.
            return;
        }
        self.succeeded_at = self.succeeded_at.max(began);
        self.has_succeeded = true;
        self.close(now);
    }

    /// Records a failure on a quiet source. Too few messages are failing for an outage to be assumed.
    pub(super) fn record_provisional(&mut self, job: &Job, now: Instant) {
        self.remember(hash(job.counter_key()), now);
        self.close(now);
    }

    fn close(&mut self, now: Instant) {
        if self.failures > 0 {
            self.failures = 0;
            self.new_failures = 0;
            self.failing = None;
            self.next_start = now;
            self.has_lasting_failure = false;
            self.check(false, now);
        }
    }

    pub(super) const fn take_unshared(&mut self) -> Option<Instant> {
        self.unshared.take()
    }

    /// Records a [selected](Settings::selects) failure, and returns whether it spends an attempt.
    pub(super) fn record_failure(&mut self, job: &Job, error: &str, now: Instant) -> bool {
        let id = job.counter_key();
        if !self.is_open() && job.admission.is_some_and(|admission| admission.follows_success) {
            self.remember(hash(id), now);
            return true;
        }
        self.failures = self.failures.saturating_add(1);
        let since = self.failing.as_ref().map_or(now, |it| it.since);
        if let Some(failed_at) = self.failed_at.get(&hash(id)) {
            self.has_lasting_failure |=
                now - since.max(*failed_at) >= MAX_PROBE_DELAY * self.settings.threshold;
        } else {
            self.remember(hash(id), now);
            self.new_failures = self.new_failures.saturating_add(1);
            if self.new_failures > MAX_UNPACED && self.is_open() {
                self.next_start = self.next_start.max(now) + NEW_MESSAGE_INTERVAL;
            }
        }
        self.last_error =
            format!("message {}: {}", readable(id.as_str(), MAX_FIELD), readable(error, MAX_ERROR));
        self.failing = Some(Failing { since, last_at: now });
        self.check(false, now);
        // A policy without retries asks for no second call, so only an open breaker overrides it.
        !self.is_open() && self.retry.next(FailureClass::Transient, 1) == Next::Exhausted
    }

    /// Forgets an arbitrary message to make room. Retries arrive in cycles, so forgetting the oldest would forget every one.
    fn remember(&mut self, hash: u64, now: Instant) {
        if self.failed_at.len() >= MAX_REMEMBERED
            && let Some((&other, _)) = self.failed_at.range(hash..).chain(&self.failed_at).next()
        {
            self.failed_at.remove(&other);
        }
        self.failed_at.insert(hash, now);
    }

    /// Updates the health signal, and returns whether messages are still failing.
    pub(super) fn check(&mut self, are_lanes_idle: bool, now: Instant) -> bool {
        self.failing.take_if(|failing| are_lanes_idle && now - failing.last_at >= IDLE_AFTER);
        let is_reported =
            self.is_open() && self.failing.as_ref().is_some_and(|it| now - it.since >= REPORT_AFTER);
        self.gauge.set(u8::from(is_reported));
        if is_reported {
            let reason = format!(
                "{} calls failed in a row, which is treated as an outage until a message succeeds; the last was for {}",
                self.failures, self.last_error
            );
            if self.signal.is_up() {
                tracing::warn!(consumer = %self.consumer, reason = %inert(&reason), "the circuit breaker is open");
            }
            self.signal.set_down(reason);
        } else if !self.signal.is_up() {
            tracing::info!(consumer = %self.consumer, "messages have stopped failing; the circuit breaker is closed");
            self.signal.set_up();
        }
        self.failing.is_some()
    }
}

impl Drop for Breaker {
    fn drop(&mut self) {
        if !self.signal.is_up() {
            self.gauge.set(0);
        }
    }
}

#[cfg(test)]
mod tests;
