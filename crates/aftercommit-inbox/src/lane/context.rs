//! What the tasks of one run share, and the steps of a lane that need no database.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use aftercommit_core::driver::{Diagnostics, inert};
use aftercommit_core::{
    ConsumerName, Delivery, Destination, FailureClass, IdSource, Redelivery, Signal, Subscription,
};
use rand::RngExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch_size::BatchSize;
use super::crash_loop::Calls;
use crate::consumer::advice::Load;
use crate::decide::{Facts, Policy, Reason, State, decide};
use crate::deployment::rebuild::Rebuild;
use crate::dispatch::{DeadLetterGuard, Dispatch};
use crate::early::event::LastApplied;
use crate::failures::auto_replays::AutoReplays;
use crate::failures::{Storage, StoredRow, stored_rows};
use crate::health::SubscriptionHealth;
use crate::health::gate::Gate;
use crate::job::{Job, is_retry_copy, unrecorded};
use crate::lane::lookups::Lookups;
use crate::lane::missing_records::UnverifiedCalls;
use crate::lane::outage::Departure;
use crate::lane::shared_completion::SharedCompletions;
use crate::lease::stalled::Completions;
use crate::metrics::Metrics;
use crate::metrics::outcome::Outcome;
use crate::rate_limit::Limiter;
use crate::scheduler::early::Event;
use crate::scheduler::holds::Until;
use crate::settings::Settings;
use crate::settle::Settler;
use crate::settle::action::Action;
use crate::{environment, test_mode};

/// The log target of failed messages, which filters name.
const FAILURES: &str = "aftercommit_inbox::lane::failure";

/// With this many queued deliveries for each lane, slightly later acknowledgements leave none idle.
const BACKLOG: usize = 10;

/// The same in lease mode, where a message takes two commits and a call, and the default prefetch is five for each lane.
const LEASED_BACKLOG: usize = 2;

pub(crate) struct Context {
    pub(crate) consumer: ConsumerName,
    pub(crate) settings: Settings,
    pub(crate) is_leased: bool,
    pub(crate) policy: Policy,
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) settler: Arc<Settler>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) batch_size: BatchSize,
    pub(crate) completions: Completions,
    pub(crate) shared_completions: SharedCompletions,
    pub(crate) lookups: Lookups,
    pub(crate) unverified_calls: UnverifiedCalls,
    pub(crate) departure: OnceLock<Departure>,
    /// Warns of the first inbox record that a callee wrote late, or although it is not verified.
    pub(crate) record_warning: Once,
    pub(crate) calls: Calls,
    /// Set by the first early event, because only the handler has the sequence store.
    pub(crate) last_applied: OnceLock<LastApplied>,
    pub(crate) early_event: Notify,
    /// Notified when the circuit breaker has recorded a success or a failure.
    pub(crate) breaker_result: Notify,
    /// Receiving waits while the database is unavailable, or a handler reports an infrastructure failure.
    pub(crate) database_gate: Gate,
    pub(crate) handler_gate: Gate,
    /// Closed while a converter cannot load what it needs.
    pub(crate) converter_gate: Gate,
    pub(crate) source_health: Signal,
    /// Cancelled by a pause, a departure or the shutdown.
    pub(crate) stop: CancellationToken,
    pub(crate) health: SubscriptionHealth,
    pub(crate) metrics: Arc<Metrics>,
    /// The broker's name.
    pub(crate) product: &'static str,
    pub(crate) subscription: Subscription,
    pub(crate) load: Load,
    pub(crate) rebuild: Option<Arc<Rebuild>>,
}

impl Context {
    /// Whether later messages of its key have to wait for this one if it fails.
    pub(super) const fn blocks_key(&self, job: &Job) -> bool {
        job.key.is_some() && self.policy.retry.blocks_keys()
    }

    /// Where the job is stored if it fails, unless that is at the broker.
    pub(super) fn storage_for(&self, job: &Job) -> Option<&Storage> {
        self.storage.stores(&job.deliveries).then_some(&self.storage)
    }

    /// Set if failures are stored in the database, and can run again by themselves. Only then can the source be quiet.
    pub(crate) fn auto_replays(&self) -> Option<&AutoReplays> {
        self.storage.auto_replays.as_deref().filter(|_| self.storage.stores_failures)
    }

    pub(super) fn decide(&self, job: &Job, reason: &Reason) -> State {
        let facts = Facts {
            is_stored: self.storage_for(job).is_some(),
            // The copy has left its key's order.
            blocks_key: self.blocks_key(job) && !matches!(reason, Reason::NotDue(_)),
            is_copy: is_retry_copy(&job.message),
            has_room: matches!(reason, Reason::Uncounted(_)) && self.dispatch.lock().has_room(Instant::now()),
            jitter: environment::random(|rng| rng.random_range(0.9..=1.0)),
        };
        decide(reason, &self.policy, facts)
    }

    /// Removes the jobs that may not run yet, and returns those of them that the lane has to move on.
    pub(super) fn admit(&self, lane: usize, jobs: &mut Vec<Job>) -> Vec<(Reason, Job)> {
        // Where keys block, there are no retry tiers in which an early event could wait without filling the prefetch.
        let must_wait = |job: &Job| !self.blocks_key(job) || job.has_retry_after();
        let remaining = |job: &Job| self.remaining_delay(job).filter(|_| must_wait(job));
        let not_due = |job| (Reason::NotDue(remaining(&job).unwrap_or_default()), job);
        let mut waiting = Vec::from_iter(jobs.extract_if(.., |job| remaining(job).is_some()).map(not_due));
        let may_leave = |job: &Job| {
            // A copy needs the message's own error, which only an earlier copy has.
            let lacks_error = self.policy.has_tiers && job.recorded_error().is_none();
            self.storage_for(job).is_none() && !self.blocks_key(job) && !lacks_error
        };
        let surplus = self.dispatch.update(|scheduler, now| scheduler.admit(lane, jobs, may_leave, now));
        waiting.extend(surplus.into_iter().map(|job| (Reason::Surplus, job)));
        waiting
    }

    /// The time until a retry copy is due. A much later time is forged, or from a wrong clock.
    pub(super) fn remaining_delay(&self, job: &Job) -> Option<Duration> {
        let remaining = (job.not_before(&self.consumer)? - environment::now_utc()).try_into().ok();
        remaining.filter(|it: &Duration| !it.is_zero() && *it <= self.settings.max_retry_after * 2)
    }

    /// Returns whether the job's success counts for the circuit breaker.
    pub(super) fn record_success(&self, job: &Job) -> bool {
        let Some(admission) = job.admission.filter(|_| !self.settings.hooks.is_ignored(&job.message)) else {
            return false;
        };
        self.dispatch.update(|scheduler, now| scheduler.record_success(admission.at, false, now));
        self.breaker_result.notify_one();
        true
    }

    /// Acknowledges jobs whose messages have inbox records.
    pub(super) fn acknowledge(&self, jobs: Vec<(Job, Outcome)>) {
        let has_success =
            jobs.iter().any(|(job, outcome)| *outcome == Outcome::Applied && self.record_success(job));
        if !has_success && let [(job @ Job { admission: Some(_), .. }, _)] = &jobs[..] {
            self.dispatch.update(|scheduler, now| scheduler.record_no_result(job.counter_key(), now));
        }
        let mut actions = Vec::with_capacity(jobs.len());
        for (job, mut outcome) in jobs {
            if outcome != Outcome::Duplicate {
                self.settings.hooks.committed(&job.message);
            }
            tracing::debug!(consumer = %self.consumer, message_id = %inert(&job.id), outcome = outcome.as_str(), "handled");
            stored_rows(&job.deliveries).for_each(StoredRow::mark_handled);
            for delivery in job.deliveries {
                self.metrics.outcome(outcome);
                if let Some(observe) = &self.settings.hooks.test {
                    observe(&delivery.message, test_mode::Outcome::acknowledged(outcome));
                }
                let action =
                    if outcome == Outcome::Duplicate { Action::Duplicate } else { Action::Committed };
                actions.push((delivery, action));
                // Further deliveries of the same id in the same batch.
                outcome = Outcome::Duplicate;
            }
        }
        // Stored rows keep every instance busy, so the duplicates from a rebalance would otherwise delay their partition for minutes.
        let is_duplicate = |(delivery, action): &(Delivery, Action)| {
            matches!(action, Action::Duplicate) && StoredRow::of(delivery).is_none()
        };
        if self.storage.stores_failures && actions.iter().all(is_duplicate) {
            self.dispatch
                .lock()
                .refund_turns(&Vec::from_iter(actions.iter().map(|(delivery, _)| delivery.partition_hash())));
        }
        let is_one_from_broker = matches!(&actions[..], [(delivery, _)] if StoredRow::of(delivery).is_none());
        let backlog = if self.is_leased { LEASED_BACKLOG } else { BACKLOG };
        if is_one_from_broker && self.dispatch.lock().has_backlog(backlog) {
            self.settler.submit_soon(actions);
        } else {
            self.settler.submit(actions);
        }
    }

    /// Moves a job into a state. If that is in the failure table, its row must have been committed.
    pub(super) fn enter(&self, lane: usize, job: Job, reason: &Reason, state: State) {
        self.count(&job, reason, state);
        if let Some(observe) = &self.settings.hooks.test
            && let Some(outcome) = test_mode::Outcome::stored(reason, state)
        {
            job.deliveries.iter().for_each(|delivery| observe(&delivery.message, outcome.clone()));
        }
        let submit = |job: Job, action: &dyn Fn() -> Action| {
            self.settler.submit(job.deliveries.into_iter().map(|delivery| (delivery, action())).collect());
        };
        match state {
            State::Queued => self.dispatch.lock().requeue(lane, job.deliveries),
            State::Held { delay, blocks_key } => {
                let key = job.key.as_deref().filter(|_| blocks_key);
                let until = Until::Due(Instant::now() + delay);
                self.dispatch.lock().hold(lane, key, until, job.deliveries);
            }
            State::Early => self.hold_early(job, reason),
            State::Stored(_) => submit(job, &|| Action::Stored),
            // Every delivery is copied. The inbox deduplicates the copies when they return.
            State::RetryTier { tier, delay } => {
                let mut diagnostics = self.diagnostics(&job, reason);
                diagnostics.not_before = (tier < delay).then(|| environment::now_utc() + delay);
                let is_named = reason.failed().map_or(job.has_retry_after(), |failed| failed.early.is_none());
                diagnostics.is_retry_after = tier < delay && is_named;
                submit(job, &|| Action::MoveToTier { diagnostics: diagnostics.clone(), delay: tier });
            }
            State::Released(delay) => submit(job, &|| Action::Release(Redelivery::After(delay))),
            State::DeadLetter { is_stored: true } => {
                let table = Destination::new("inbox_failures");
                self.settler.report_dead_letter(&self.diagnostics(&job, reason), &table);
                submit(job, &|| Action::Stored);
            }
            State::DeadLetter { is_stored: false } => {
                let guard =
                    self.blocks_key(&job).then(|| Arc::new(DeadLetterGuard(Arc::clone(&self.dispatch))));
                if let Some(guard) = &guard {
                    let until = Until::DeadLettered(Arc::downgrade(guard));
                    self.dispatch.lock().hold(lane, job.key.as_deref(), until, Vec::new());
                }
                let diagnostics = self.diagnostics(&job, reason);
                let id = job.id_error.is_none().then(|| job.counter_key().clone());
                submit(job, &|| Action::DeadLetter {
                    diagnostics: diagnostics.clone(),
                    id: id.clone(),
                    key_guard: guard.clone(),
                });
            }
            State::Acknowledged => self.acknowledge(vec![(job, Outcome::Duplicate)]),
        }
    }

    fn hold_early(&self, job: Job, reason: &Reason) {
        let Some(early) = reason.failed().and_then(|failed| failed.early.as_ref()) else { return };
        self.last_applied.get_or_init(|| Arc::clone(&early.last_applied));
        let mut diagnostics = self.diagnostics(&job, reason);
        let delay = self.remaining_delay(&job);
        diagnostics.not_before = delay.and(job.not_before(&self.consumer));
        let timeout = early.timeout(&self.policy.retry);
        let held_at = Instant::now();
        let retry_at = held_at + delay.unwrap_or_default();
        // A new gap often closes within milliseconds. An event that has returned through the broker needs no faster polling.
        let mut scheduler = self.dispatch.lock();
        if !is_retry_copy(&job.message) || scheduler.early().is_empty() {
            self.early_event.notify_one();
        }
        for delivery in job.deliveries {
            let gap = early.gap.clone();
            let diagnostics = diagnostics.clone();
            scheduler.hold_early(Event { gap, timeout, held_at, retry_at, delivery, diagnostics });
        }
    }

    /// Logs and counts a transition. The settler counts copies and dead letters when they are confirmed.
    fn count(&self, job: &Job, reason: &Reason, state: State) {
        let consumer = &self.consumer;
        let message_id = inert(job.counter_key());
        match (reason, state) {
            (_, State::Acknowledged) => {}
            (Reason::Attempt(failed, ..), _) if job.id_error.is_some() => {
                tracing::error!(target: FAILURES, %consumer, error = %inert(&failed.error), "the message has no usable id; dead-lettering it");
            }
            (Reason::Attempt(failed, failures, _), State::DeadLetter { .. }) => tracing::error!(
                target: FAILURES, %consumer, %message_id, attempts = failures.count, class = failed.class.as_str(), error = %inert(&failed.error),
                "failed to handle the message; dead-lettering it"
            ),
            (Reason::Attempt(failed, failures, _), _) => tracing::warn!(
                target: FAILURES, %consumer, %message_id, attempt = failures.count, class = failed.class.as_str(), error = %inert(&failed.error), next = ?state,
                "failed to handle the message; retrying"
            ),
            (Reason::Uncounted(failed), _) => {
                tracing::warn!(target: FAILURES, %consumer, %message_id, error = %inert(&failed.error), "failed to handle the message; retrying without spending an attempt");
                self.metrics.deferred.increment(1);
            }
            (Reason::Early(..), _) => self.metrics.deferred.increment(1),
            _ => {}
        }
        let outcome = match (reason, state) {
            (Reason::InFlight(_), _) => Outcome::InFlight,
            (_, State::Queued | State::Held { .. } | State::Released(_))
            | (Reason::Attempt(..), State::Stored(_)) => Outcome::Retried,
            _ => return,
        };
        job.deliveries.iter().for_each(|_| self.metrics.outcome(outcome));
    }

    fn diagnostics(&self, job: &Job, reason: &Reason) -> Box<Diagnostics> {
        let recorded = (FailureClass::Transient, job.recorded_error().unwrap_or_default());
        let (class, error) = reason.failed().map_or(recorded, |failed| (failed.class, &failed.error));
        let mut diagnostics = Diagnostics::new(self.consumer.clone(), class, error);
        if job.id_error.is_none() {
            diagnostics.message_id = Some(job.counter_key().as_str().to_owned());
            diagnostics.position_id =
                (self.settings.ids.source == IdSource::Position).then(|| job.id.clone());
        }
        diagnostics.event_type.clone_from(&job.message.event_type);
        diagnostics.ordering_key.clone_from(&job.key);
        let failures = if let Reason::Attempt(_, failures, _) = reason { *failures } else { unrecorded(0) };
        diagnostics.attempts = failures.count;
        diagnostics.first_failed_at = Some(failures.first_at);
        diagnostics.last_failed_at = Some(failures.last_at);
        Box::new(diagnostics)
    }
}
