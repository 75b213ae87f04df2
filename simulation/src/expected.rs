//! Known defects of the consumer, which need a change of its design. docs/simulation.md describes them.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_inbox::failures::State;

use crate::checks::view::{InstanceView, MessageView, View};
use crate::checks::{RETRY_DELAYS, Rule, Violation};
use crate::history::{CallEnd, Exit, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Blocking, Storage};

const OUTAGE_FAILURE: Step = Step::CallEnded(CallEnd::DependencyUnavailable);
const BREAKER_THRESHOLD: usize = 5;

/// A run of several seeds that includes its seed fails if it no longer occurs, so a fix has to remove its entry.
#[derive(Debug)]
pub(crate) struct ExpectedFailure {
    pub(crate) name: &'static str,
    /// A seed that shows it.
    pub(crate) seed: u64,
    rules: &'static [Rule],
    /// Whether the history shows this defect's cause. It is narrow, so that it hides no other defect.
    is_cause: fn(&View<'_>, &Violation) -> bool,
}

pub(crate) const ALL: &[ExpectedFailure] = &[
    ExpectedFailure {
        name: "breaker-stays-closed",
        seed: 38,
        rules: &[Rule::Progress, Rule::SurvivesOutage, Rule::ReportsFault],
        is_cause: breaker_stays_closed,
    },
    ExpectedFailure {
        name: "open-breaker-spends-attempts",
        seed: 38,
        rules: &[Rule::Progress, Rule::SurvivesOutage, Rule::ReportsFault],
        is_cause: open_breaker_spends_attempts,
    },
    ExpectedFailure {
        name: "breaker-sees-one-instance",
        seed: 456,
        rules: &[Rule::ReportsRecovery],
        is_cause: breaker_sees_one_instance,
    },
    ExpectedFailure {
        name: "new-key-overtakes-rows",
        seed: 122,
        rules: &[Rule::Order],
        is_cause: new_key_overtakes_rows,
    },
    ExpectedFailure {
        name: "rows-without-reader",
        seed: 55,
        rules: &[Rule::Order, Rule::Progress],
        is_cause: rows_without_reader,
    },
    ExpectedFailure {
        name: "frozen-claims-occupy-lanes",
        seed: 119,
        rules: &[Rule::Progress],
        is_cause: frozen_claims_occupy_lanes,
    },
    ExpectedFailure {
        name: "crash-counts-for-others",
        seed: 680,
        rules: &[Rule::CrashLimit],
        is_cause: crash_counts_for_others,
    },
    ExpectedFailure {
        name: "open-breaker-defers-retries",
        seed: 38,
        rules: &[Rule::Progress],
        is_cause: open_breaker_defers_retries,
    },
    ExpectedFailure {
        name: "outage-repeats-stored-call",
        seed: 699,
        rules: &[Rule::NoRepeatedCall],
        is_cause: outage_repeats_stored_call,
    },
    ExpectedFailure {
        name: "resume-waits-for-lanes",
        seed: 68,
        rules: &[Rule::Progress, Rule::ReportsRecovery],
        is_cause: resume_waits_for_lanes,
    },
    ExpectedFailure {
        name: "early-events-delay-others",
        seed: 205,
        rules: &[Rule::Progress, Rule::ReportsFault],
        is_cause: early_events_delay_others,
    },
    ExpectedFailure {
        name: "lost-delivery-repeats-call",
        seed: 680,
        rules: &[Rule::NoRepeatedCall],
        is_cause: lost_delivery_repeats_call,
    },
    ExpectedFailure {
        name: "prune-resets-crash-count",
        seed: 680,
        rules: &[Rule::CrashLimit],
        is_cause: prune_resets_crash_count,
    },
];

impl ExpectedFailure {
    pub(crate) fn find(view: &View<'_>, violation: &Violation) -> Option<&'static Self> {
        ALL.iter()
            .find(|expected| expected.rules.contains(&violation.rule) && (expected.is_cause)(view, violation))
    }
}

/// Where and when the message, or another of its key, spent its latest attempt, if an outage caused that despite a breaker.
fn spent_in_outage<'a>(
    view: &'a View<'_>,
    violation: &'a Violation,
) -> impl Iterator<Item = (&'a InstanceView, Duration)> {
    let is_related = |other: &usize| {
        violation
            .messages
            .iter()
            .any(|it| it == other || view.key(*it).is_some() && view.key(*it) == view.key(*other))
    };
    (0..view.messages.len()).filter(is_related).filter_map(|number| {
        let steps = &view.messages[number].steps;
        let attempt = steps.last(|step| matches!(step, Step::AttemptSpent(_)))?;
        let Step::AttemptSpent(count) = attempt.step else { return None };
        let is_waiting = attempt.at + RETRY_DELAYS[(count as usize - 1).min(2)] * 2 >= view.now;
        let instance = &view.instances[attempt.instance?];
        (is_waiting && instance.settings.has_breaker && steps.last(Step::is_failure)?.step == OUTAGE_FAILURE)
            .then_some((instance, attempt.at))
    })
}

/// Whether too few different messages had failed on this instance, because of the outage alone, to open its breaker.
fn has_few_failures(view: &View<'_>, instance: &InstanceView, at: Duration) -> bool {
    // The breaker sees a result a few statements apart from the history.
    const MARGIN: Duration = Duration::from_secs(1);
    let outage = view
        .faults_since(&[Fault::DependencyOutage], Duration::ZERO)
        .map(|it| it.began)
        .filter(|began| *began <= at)
        .last();
    let success = instance.steps.0.iter().rfind(|it| it.at <= at && it.step == Step::Applied);
    let since_success = instance
        .steps
        .since(success.map_or(Duration::ZERO, |it| it.at + MARGIN))
        .iter()
        .take_while(|it| it.at + MARGIN < at);
    let failed = since_success.filter(|it| {
        matches!(it.step, Step::AttemptSpent(_) | Step::Stored(State::Retrying) | Step::Copied(_))
    });
    let is_new = |number: &usize| {
        let first = view.messages[*number].steps.0.iter().find(|it| it.step.is_failure());
        first.is_some_and(|it| it.step == OUTAGE_FAILURE && Some(it.at) >= outage)
    };
    BTreeSet::from_iter(failed.map(|it| it.number)).into_iter().filter(is_new).count() < BREAKER_THRESHOLD
}

fn breaker_stays_closed(view: &View<'_>, violation: &Violation) -> bool {
    match (violation.part, violation.instance) {
        (Some("circuit breaker"), Some(number)) => view.running().any(|instance| {
            let has_probes = instance
                .steps
                .since(view.ago(Duration::from_mins(5)))
                .iter()
                .any(|it| it.step == OUTAGE_FAILURE);
            (instance.number == number || has_probes) && has_few_failures(view, instance, view.now)
        }),
        _ => spent_in_outage(view, violation).any(|(instance, at)| has_few_failures(view, instance, at)),
    }
}

fn open_breaker_spends_attempts(view: &View<'_>, violation: &Violation) -> bool {
    let has_spending_key = |instance: &InstanceView| instance.settings.blocking == Blocking::Retries;
    match (violation.part, violation.instance) {
        // It has nothing to probe while that key waits.
        (Some("circuit breaker"), Some(number)) => has_spending_key(&view.instances[number]),
        _ => spent_in_outage(view, violation).any(|(instance, _)| has_spending_key(instance)),
    }
}

/// The instance keeps probing bad messages, and has had no success of its own.
fn breaker_sees_one_instance(view: &View<'_>, violation: &Violation) -> bool {
    let (Some(part @ "circuit breaker"), Some(number)) = (violation.part, violation.instance) else {
        return false;
    };
    let InstanceView { steps, not_ready_since, calls, .. } = &view.instances[number];
    let is_probing = !calls.is_empty()
        || steps.since(view.ago(Duration::from_mins(1))).iter().any(|it| it.step.is_failure());
    is_probing && !steps.since(not_ready_since[part]).iter().any(|it| it.step == Step::Applied)
}

fn new_key_overtakes_rows(view: &View<'_>, violation: &Violation) -> bool {
    let Some(overtaken) = violation.messages.last().map(|number| &view.messages[*number]) else {
        return false;
    };
    let keys =
        BTreeSet::from_iter(view.instances_since(overtaken.published_at()).map(|it| it.settings.derives_key));
    overtaken.row.is_some() && keys.len() > 1
}

fn rows_without_reader(view: &View<'_>, violation: &Violation) -> bool {
    let has_row = violation.messages.last().is_some_and(|number| view.messages[*number].row.is_some());
    has_row && view.instances_since(view.now).any(|instance| instance.settings.storage == Storage::Broker)
}

/// The server ends a frozen instance's transactions after a minute.
fn frozen_claims_occupy_lanes(view: &View<'_>, _: &Violation) -> bool {
    view.faults_since(&[Fault::Freeze], view.now)
        .any(|freeze| freeze.began >= view.ago(Duration::from_secs(65)))
}

/// The message did not crash, but several processes that had it were killed.
fn crash_counts_for_others(view: &View<'_>, violation: &Violation) -> bool {
    let Some(steps) = violation.messages.first().map(|number| &view.messages[*number].steps) else {
        return false;
    };
    let holders = BTreeSet::from_iter(steps.0.iter().filter_map(|entry| entry.instance));
    let killed =
        holders.iter().filter(|number| matches!(view.instances[**number].exit, Some((_, Exit::Killed))));
    killed.count() >= 2 && !steps.has(|step| step == Step::CallEnded(CallEnd::Crashed))
}

/// When the delay after the message's latest attempt ends.
fn retry_due_at(message: &MessageView) -> Option<Duration> {
    let attempt = message.steps.last(|step| matches!(step, Step::AttemptSpent(_)))?;
    let Step::AttemptSpent(count) = attempt.step else { return None };
    Some(attempt.at + *RETRY_DELAYS.get(count as usize - 1)?)
}

fn open_breaker_defers_retries(view: &View<'_>, violation: &Violation) -> bool {
    let deferred_at = view.ago(RETRY_DELAYS[0] * 2);
    // A breaker stays open until a success, even if its instance is ready again.
    let was_open = |instance: &InstanceView| {
        let success = instance.steps.0.iter().rfind(|it| it.at < deferred_at && it.step == Step::Applied);
        instance.reported_since("circuit breaker", success.map_or(Duration::ZERO, |it| it.at))
    };
    let is_overdue = |message: &MessageView| retry_due_at(message).is_none_or(|due| due < view.now);
    violation
        .messages
        .iter()
        .map(|number| &view.messages[*number])
        .any(|it| it.steps.has(Step::is_failure) && is_overdue(it))
        && view.instances_since(deferred_at).any(was_open)
}

fn outage_repeats_stored_call(view: &View<'_>, violation: &Violation) -> bool {
    let Some(message) = violation.messages.first().map(|number| &view.messages[*number]) else {
        return false;
    };
    let grant = message.steps.last(|step| matches!(step, Step::LeaseAcquired { .. }));
    message.row.is_some()
        && grant.is_some_and(|grant| grant.step == Step::LeaseAcquired { is_takeover: true })
}

/// An instance's source is still closed after a pause, while one of its messages is in flight.
fn resume_waits_for_lanes(view: &View<'_>, violation: &Violation) -> bool {
    let recently = view.ago(Duration::from_secs(30));
    let is_waiting = |instance: &InstanceView| {
        let is_busy = !instance.calls.is_empty()
            || instance.reported_since("database", recently)
            || instance
                .steps
                .since(recently)
                .iter()
                .any(|it| matches!(it.step, Step::WriteFailed | Step::CallEnded(_)));
        let delivered_at = instance
            .steps
            .last(|step| matches!(step, Step::Delivered { .. }))
            .map_or(instance.launched_at, |it| it.at);
        is_busy && view.had(&[Fault::Pause], delivered_at)
    };
    violation.part.is_none_or(|part| part == "source")
        && view
            .running()
            .filter(|it| violation.instance.is_none_or(|number| number == it.number))
            .any(is_waiting)
}

/// Early events use up the rate limit or an open breaker's probes, or their retries fill the prefetch.
fn early_events_delay_others(view: &View<'_>, violation: &Violation) -> bool {
    view.running().filter(|it| it.settings.is_sequenced).any(|instance| {
        let early =
            instance.deliveries.iter().filter(|number| view.predecessors(**number).next().is_some()).count();
        match violation.part {
            Some(part) => part == "circuit breaker" && early > BREAKER_THRESHOLD,
            None => {
                instance.settings.rate_limit.is_some_and(|limit| early > limit as usize)
                    || instance.reported_since("prefetch", view.ago(RETRY_DELAYS[1]))
            }
        }
    })
}

/// The holder gave up its completion after it had lost the delivery, which a dead letter needs.
fn lost_delivery_repeats_call(view: &View<'_>, violation: &Violation) -> bool {
    violation.messages.first().is_some_and(|number| {
        let since_call = view.messages[*number].steps.after(|step| matches!(step, Step::Called(_)));
        let count = |step| since_call.iter().filter(|entry| entry.step == step).count();
        count(Step::Returned) > 0
            && count(Step::WriteFailed) > RETRY_DELAYS.len()
            && since_call.iter().any(|it| matches!(it.step, Step::AttemptSpent(_)))
    })
}

fn prune_resets_crash_count(view: &View<'_>, violation: &Violation) -> bool {
    violation.messages.first().map(|number| &view.messages[*number]).is_some_and(|message| {
        message.steps.has(|step| step == Step::CallEnded(CallEnd::Crashed))
            && view.instances_since(message.published_at()).any(|instance| instance.settings.has_retention)
    })
}
