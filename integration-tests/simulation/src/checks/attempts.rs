//! Only a failure spends an attempt, a retry waits for its delay, and a dead letter follows the last attempt.

use std::time::Duration;

use aftercommit_core::FailureClass;
use aftercommit_inbox::dead_letters::State;
use aftercommit_memory::driver::QueueKind;

use super::quiet::was_quiet;
use super::view::{Entry, MessageView, View};
use super::{DATABASE_FAULTS, RETRY_DELAYS, Rule, TICK, Violation};
use crate::history::{Call, CallEnd, Event, Kind, Step};
use crate::run::MAX_HELD;
use crate::scenario::faults::Fault;
use crate::scenario::traffic::NAMED_DELAY;

const PROBE_DELAY: Duration = Duration::from_secs(5);
const ATTEMPTS: u32 = 4;
/// The first crash and the default crash limit.
const CRASHES: usize = 4;
/// A lost connection after the handler ran is a failure after 3 reruns in a batch and 3 alone.
const RUNS_PER_ATTEMPT: usize = 8;

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    let Kind::Message(number, step) = event.kind else { return Ok(()) };
    let message = &view.messages[number];
    match step {
        Step::AttemptSpent(_) | Step::DeadLetterReported(..)
            if has_failed_beside_a_commit(view, event, message) =>
        {
            Ok(())
        }
        Step::AttemptSpent(count) => {
            Rule::Attempts
                .require(has_cause(view, message, event.instance), "it spent an attempt without failing")?;
            check_breaker(view, message, event.instance)?;
            Rule::Attempts.require(
                count <= ATTEMPTS || !has_exact_counts(view, message),
                "it exceeded the attempt limit",
            )
        }
        Step::Called(_) => check_reruns(view, message).and_then(|()| check_retry(view, message)),
        Step::DeadLetterReported(class, attempts) => check_dead_letter(view, message, class, attempts),
        _ => Ok(()),
    }
}

pub(super) fn finish(view: &View<'_>) -> impl Iterator<Item = Violation> {
    let unreported = view
        .messages
        .iter()
        .enumerate()
        .filter(|(_, message)| unreported(message) > 0 && has_exact_counts(view, message));
    unreported.map(|(number, _)| Rule::DeadLetters.violated("on_dead_letter did not run").involving(number))
}

/// Whether a call without a lease has failed while a concurrent one committed. That looks like a record without its work, and is a
/// dead letter.
fn has_failed_beside_a_commit(view: &View<'_>, event: &Event, message: &MessageView) -> bool {
    let is_verified = event.instance.is_some_and(|it| view.instances[it].settings.is_verified());
    let has_call_without_lease =
        message.steps.has(|step| matches!(step, Step::Called(Call { may_have_run: None, .. })));
    let has_later_failure =
        message.steps.after(|step| step == Step::Applied).iter().any(|it| it.step.is_failure());
    is_verified && has_call_without_lease && message.is_applied && has_later_failure
}

/// The delay that follows an attempt, if one does.
pub(super) fn delay_after(message: &MessageView, count: u32) -> Option<Duration> {
    let delay = *RETRY_DELAYS.get((count as usize).checked_sub(1)?)?;
    match message.steps.last(Step::is_failure).map(|entry| entry.step) {
        Some(Step::CallEnded(CallEnd::NamedDelay)) => Some(NAMED_DELAY),
        _ => Some(delay),
    }
}

/// With a circuit breaker, an outage's failure spends an attempt only if another message has succeeded since this one first failed,
/// or if the source is quiet.
fn check_breaker(view: &View<'_>, message: &MessageView, instance: Option<usize>) -> Result<(), Violation> {
    let is_outage = message.steps.0.last().is_some_and(|it| {
        it.step == Step::CallEnded(CallEnd::DependencyUnavailable) && it.instance == instance
    });
    let has_success = || {
        message
            .steps
            .0
            .iter()
            .find(|it| it.step.is_failure())
            .is_some_and(|first| !view.successes.since(first.at).is_empty())
    };
    // A delayed statement records a success as later than it was.
    let is_exact = || !view.had(&DATABASE_FAULTS, message.published_at());
    let is_protected =
        is_outage && instance.is_some_and(|it| view.instances[it].settings.has_breaker) && is_exact();
    let is_quiet = || {
        let failure = message.steps.0.last().zip(instance);
        failure.is_some_and(|(failure, instance)| was_quiet(view, &view.instances[instance], failure.at))
    };
    Rule::SurvivesOutage.require(
        !is_protected || has_success() || is_quiet(),
        "an outage spent its attempt despite the circuit breaker",
    )
}

const fn is_attempt(step: Step) -> bool {
    matches!(step, Step::AttemptSpent(_))
}

fn has_cause(view: &View<'_>, message: &MessageView, instance: Option<usize>) -> bool {
    message.steps.count(Step::is_failure) > message.steps.count(is_attempt)
        || message.steps.after(is_attempt).iter().any(|entry| entry.step.is_failure())
        // The server ends a transaction that was idle for too long, such as one that a freeze interrupted before a slow call.
        || message.steps.after(is_attempt).iter().any(|entry| entry.step == Step::WriteLost { timed_out: true })
        || message.missed_deadline_at > message.last_attempt().map(|(_, at)| at)
        // Repeated connection losses are a failure, and an unanswered count is repeated.
        || view.had(&[Fault::LossyDatabase], view.ago(super::RECOVERY_TIME))
        || message.steps.has(is_attempt) && view.had(&[Fault::LossyDatabase, Fault::DatabaseOutage], message.published_at())
        // The server aborts the transaction of a frozen instance.
        || instance.is_some_and(|it| view.had_on(it, &[Fault::Freeze], view.ago(super::RECOVERY_TIME)))
        || view.scenario.settings.is_sequenced && has_gap_timed_out(view, message)
}

/// Whether its aggregate has made no progress for the gap timeout, while any of its events was waiting.
fn has_gap_timed_out(view: &View<'_>, message: &MessageView) -> bool {
    let Some(Entry { number, .. }) = message.steps.0.first() else { return false };
    // The gap can close between the consumer's decision and the commit of the attempt.
    let delivery = message.steps.last(|step| matches!(step, Step::Delivered { .. } | Step::Stored(_)));
    let is_delayed = view.had(&DATABASE_FAULTS, view.ago(super::RECOVERY_TIME));
    let decided_at = match delivery {
        Some(delivery) if is_delayed => delivery.at.min(view.ago(TICK)),
        _ => view.ago(TICK),
    };
    let limit = view.ago(RETRY_DELAYS.iter().sum());
    let events = || {
        let of_aggregate = (0..view.messages.len()).filter(|other| view.key(*other) == view.key(*number));
        of_aggregate.map(|other| &view.messages[other])
    };
    let applied_at = |event: &MessageView| event.steps.last(|step| step == Step::Applied).map(|it| it.at);
    let has_progressed = events().filter_map(applied_at).any(|at| limit < at && at < decided_at);
    let has_waited =
        events().any(|it| it.published_at() <= limit && applied_at(it).is_none_or(|at| limit < at));
    has_waited && !has_progressed
}

/// Whether an earlier event of its aggregate was missing when the consumer decided on the attempt that it spent at this time.
fn was_early(view: &View<'_>, message: &MessageView, spent_at: Duration) -> bool {
    let Some(Entry { number, .. }) = message.steps.0.first() else { return false };
    let predecessor = (0..*number).rfind(|earlier| view.key(*earlier) == view.key(*number));
    let was_missing = |earlier: usize| {
        let applied = view.messages[earlier].steps.last(|step| step == Step::Applied);
        applied.is_none_or(|it| it.at + TICK >= spent_at)
    };
    view.scenario.settings.is_sequenced && predecessor.is_some_and(was_missing)
}

/// Counts and delays are exact unless the message had several copies, or a fault interrupted the recording of a failure.
fn has_exact_counts(view: &View<'_>, message: &MessageView) -> bool {
    const MARGIN: Duration = Duration::from_secs(2);
    let steps = &message.steps;
    let has_one_copy = steps.count(|step| step == Step::Published) == 1
        && !steps.has(|step| step == Step::Delivered { is_repeat: true })
        // A copy whose confirmation was lost is published again.
        && steps.0.windows(2).all(|pair| !matches!(pair[0].step, Step::Copied(_)) || matches!(pair[1].step, Step::Acknowledged(_) | Step::DeadLetterReported(..)))
        && steps.count(|step| step == Step::Replayed) <= steps.count(Step::is_dead_letter);
    let was_interrupted = |attempt: &Entry| {
        let (from, to) = (attempt.at.saturating_sub(super::RECOVERY_TIME * 2), attempt.at + MARGIN);
        view.faults_since(&DATABASE_FAULTS, from).any(|fault| fault.began <= to)
            || attempt
                .instance
                .and_then(|it| view.instances[it].exit.as_ref())
                .is_some_and(|(at, _)| *at <= to)
    };
    has_one_copy && !steps.0.iter().filter(|entry| is_attempt(entry.step)).any(was_interrupted)
}

/// Crashes and lost connections spend no attempt at first, but have limits. Both have a margin here, because other faults add reruns.
fn check_reruns(view: &View<'_>, message: &MessageView) -> Result<(), Violation> {
    let count = |entries: &[Entry], step| entries.iter().filter(|entry| entry.step == step).count();
    Rule::CrashLimit.require(message.crashes < CRASHES + 3, "it keeps crashing its process")?;
    // A probe in the client, or in a row, is repeated without a step in between.
    let since_start = message.steps.after(|step| {
        !matches!(step, Step::Called(_) | Step::CallEnded(CallEnd::Succeeded) | Step::WriteFailed)
    });
    let has_breaker =
        |entry: &Entry| entry.instance.is_some_and(|it| view.instances[it].settings.has_breaker);
    let gap = |entry: &Entry| if has_breaker(entry) { PROBE_DELAY } else { RETRY_DELAYS[0] / 2 };
    let last_run = since_start[since_start.len().saturating_sub(RUNS_PER_ATTEMPT * 8)..]
        .chunk_by(|earlier, later| later.at < earlier.at + gap(earlier))
        .last()
        .unwrap_or_default();
    let reruns = count(last_run, Step::WriteFailed).min(count(last_run, Step::CallEnded(CallEnd::Succeeded)));
    // The probes of two copies leave no gap.
    let may_overlap = || last_run.iter().any(has_breaker) && !has_exact_counts(view, message);
    Rule::Attempts
        .require(reruns <= RUNS_PER_ATTEMPT * 2 || may_overlap(), "it is rerun without spending an attempt")
}

fn check_retry(view: &View<'_>, message: &MessageView) -> Result<(), Violation> {
    let since_attempt = message.steps.after(is_attempt);
    let Some((attempt, at)) = message.last_attempt() else {
        return Ok(());
    };
    // An early event runs as soon as its predecessor has.
    let is_first_retry = !since_attempt.iter().any(|it| {
        matches!(it.step, Step::Called(_) | Step::Replayed | Step::AutoReplayed | Step::Stored(State::Early))
    });
    let Some(delay) = delay_after(message, attempt).filter(|_| is_first_retry) else { return Ok(()) };
    if since_attempt
        .iter()
        .any(|it| matches!(it.step, Step::Copied(QueueKind::Source | QueueKind::RetryTier(Duration::ZERO))))
        && was_early(view, message, at)
    {
        return Ok(());
    }
    let is_durable = since_attempt
        .iter()
        .any(|entry| matches!(entry.step, Step::Copied(_) | Step::Stored(State::Retrying)));
    let delay = if is_durable { delay } else { delay.min(MAX_HELD) * 9 / 10 };
    Rule::RetryDelay.require(
        view.now >= at + delay || !has_exact_counts(view, message),
        "it was retried before its delay ended",
    )
}

fn unreported(message: &MessageView) -> usize {
    let reported = message.steps.count(|step| matches!(step, Step::DeadLetterReported(..)));
    message.steps.count(Step::is_dead_letter).saturating_sub(reported)
}

fn check_dead_letter(
    view: &View<'_>,
    message: &MessageView,
    class: FailureClass,
    attempts: u32,
) -> Result<(), Violation> {
    let has = |step| message.steps.has(|it| it == step);
    // A second copy of a message replaces its dead letter in the database.
    let is_stored =
        unreported(message) > 0 || has(Step::Stored(State::Dead)) && !has_exact_counts(view, message);
    Rule::DeadLetters.require(is_stored, "on_dead_letter ran without a new dead letter")?;
    let has_reason = match class {
        FailureClass::Crash => {
            // A kill from outside during its last start cannot be told from a crash.
            let was_killed =
                message.last_start.is_some_and(|(instance, at)| view.had_on(instance, &[Fault::Kill], at));
            return Rule::CrashLimit.require(
                has(Step::CallEnded(CallEnd::Crashed)) || was_killed,
                "it was dead-lettered for crashes that it did not cause",
            );
        }
        FailureClass::Poison => has(Step::DecodingFailed),
        // A failed completion is retried without counting.
        _ => {
            attempts >= ATTEMPTS || has(Step::WriteFailed) && has(Step::LeaseAcquired { is_takeover: false })
        }
    };
    Rule::DeadLetters.require(has_reason, "it was dead-lettered with attempts left")?;
    let outage = Step::CallEnded(CallEnd::DependencyUnavailable);
    let is_good = message.steps.count(|step| step == outage) >= attempts as usize
        && !message.steps.has(|step| step.is_failure() && step != outage);
    let has_breaker =
        view.instances_since(message.published_at()).all(|instance| instance.settings.has_breaker);
    // Each provisional attempt was checked to be on a quiet source.
    let was_quiet = has(Step::Provisional);
    Rule::SurvivesOutage.require(
        !is_good || !has_breaker || was_quiet,
        "an outage dead-lettered it despite the circuit breaker",
    )
}
