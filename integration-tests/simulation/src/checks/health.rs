//! An instance that cannot work is not ready, and one that is not ready has a cause.

use std::collections::BTreeSet;
use std::time::Duration;

use super::quiet::is_quiet;
use super::view::{Entry, InstanceView, View};
use super::{DEADLINE, RECOVERY_TIME, Rule, TICK, Violation};
use crate::history::{CallEnd, Step};
use crate::run::MAX_HELD;
use crate::scenario::faults::Fault;
use crate::scenario::settings::Mode;
use crate::scenario::traffic::Behaviour;

/// The pool waits this long for a connection before a call fails.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// After one of these, the circuit breaker needs new failures before it reports an outage again.
const STOPS_PROBES: [Fault; 7] = [
    Fault::SourceDeleted,
    Fault::LossyDatabase,
    Fault::DatabaseOutage,
    Fault::BrokerOutage,
    Fault::Disconnect,
    Fault::ReportedOutage,
    Fault::Freeze,
];

pub(super) fn tick(view: &View<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for instance in view.running() {
        let mut report = |rule: Rule, part: &str, description: &str| {
            let violation = rule.violated(format!("{description}: {part}"));
            violations.push(Violation { instance: Some(instance.number), ..violation });
        };
        for (part, since) in &instance.not_ready_since {
            if *since < view.ago(TICK) && !has_cause(view, instance, part, *since) {
                report(Rule::ReportsRecovery, part, "the instance is not ready without a cause");
            }
        }
        if instance.is_paused()
            && !view.had(&[Fault::Pause, Fault::DatabaseOutage, Fault::Freeze], view.ago(RECOVERY_TIME))
        {
            report(Rule::ReportsRecovery, "consumer", "the instance is still paused");
        }
        if instance.not_ready_since.is_empty()
            && let Some(part) = unreported_fault(view, instance)
        {
            report(Rule::ReportsFault, part, "the instance is ready during an outage");
        }
    }
    violations
}

fn has_cause(view: &View<'_>, instance: &InstanceView, part: &str, since: Duration) -> bool {
    let recently = view.ago(RECOVERY_TIME + TICK);
    let had = |kinds: &[Fault], since| view.had_on(instance.number, kinds, since);
    let broker =
        had(&[Fault::BrokerOutage, Fault::Disconnect, Fault::LossyBroker, Fault::SourceDeleted], recently);
    // The state clears when the call that follows the outage has finished.
    let before_call = recently.saturating_sub(DEADLINE);
    let is_calling = !instance.calls.is_empty()
        || instance.steps.since(recently).iter().any(|it| matches!(it.step, Step::CallEnded(_)));
    let until_success = if is_calling { before_call } else { recently };
    // A slow call finds its connection lost, or reports an outage, after the fault has ended.
    let has_seen =
        |select: fn(Step) -> bool| instance.steps.last(select).is_some_and(|it| it.at >= until_success);
    let database = had(&[Fault::DatabaseOutage, Fault::LossyDatabase], until_success)
        || view.had(&[Fault::Freeze], until_success)
        || has_seen(|step| matches!(step, Step::WriteFailed | Step::WriteLost { .. }));
    had(&[Fault::Freeze], recently)
        || match part {
            "source" | "tiers" | "dead letters" => broker,
            "database" | "stored failures" | "lease completion" => database,
            "consumer" => broker || database || had(&[Fault::Pause], recently),
            "handler" => {
                had(&[Fault::ReportedOutage], until_success)
                    || has_seen(|step| step == Step::CallEnded(CallEnd::ReportedOutage))
                    || database
            }
            "topology" => had(&[Fault::SourceDeleted], recently),
            "prefetch" => {
                !view.pending.is_empty()
                    || view.applied_at.last() >= Some(&recently)
                    || has_delayed_copy(view, instance)
            }
            // Only a success tells bad messages from an outage. It is shared unless its instance stops or loses the database first.
            "circuit breaker" => {
                let outages = view.faults_since(
                    &[Fault::DependencyOutage, Fault::ReportedOutage, Fault::DatabaseOutage, Fault::Freeze],
                    since,
                );
                let from = outages.map(|outage| outage.ended.unwrap_or(view.now)).fold(since, Duration::max);
                !view.successes.since(from + TICK).iter().take_while(|it| it.at < recently).any(|it| {
                    let is_running = it
                        .instance
                        .map(|it| &view.instances[it])
                        .is_some_and(|it| it.exit.is_none() && it.stopping_at.is_none());
                    view.scenario.traffic.messages[it.number].behaviour == Behaviour::Good
                        && transaction_began(view, it) >= from
                        && is_running
                        && !view.had(&[Fault::LossyDatabase], it.at)
                })
            }
            _ => false,
        }
}

/// Whether a second copy of a message may still wait for its retry. It does so even if the first has been applied.
fn has_delayed_copy(view: &View<'_>, instance: &InstanceView) -> bool {
    let is_copied = |number: usize| view.messages[number].steps.has(|step| matches!(step, Step::Copied(_)));
    instance
        .steps
        .since(view.ago(MAX_HELD))
        .iter()
        .any(|it| it.step == Step::Returned && is_copied(it.number))
}

/// The first call among the messages that committed with this one. A slow transaction says nothing about the time at which it ends.
fn transaction_began(view: &View<'_>, success: &Entry) -> Duration {
    let together = view.successes.since(success.at).iter().take_while(|it| it.at == success.at);
    let calls =
        together.filter_map(|it| view.messages[it.number].steps.last(|step| matches!(step, Step::Called(_))));
    calls.map(|call| call.at).fold(success.at, Duration::min)
}

/// An instance runs a key's messages one at a time, so a failed one cannot run again while another's completion is retried.
fn waits_for_completion(view: &View<'_>, number: usize) -> bool {
    let since = view.ago(DEADLINE);
    let has_key = |other: usize| view.key(other).is_some() && view.key(other) == view.key(number);
    let leased = view.instances_since(since).filter(|it| it.settings.mode == Mode::Leased);
    leased.flat_map(|it| it.steps.since(since)).any(|it| it.step == Step::WriteFailed && has_key(it.number))
}

/// Health reports a slow message only after some instance has run it twice.
fn has_failed_once_on_each(view: &View<'_>, number: usize, since: Duration) -> bool {
    let steps = view.messages[number].steps.since(since).iter();
    let failures: Vec<_> = steps
        .filter(|it| it.step == Step::CallEnded(CallEnd::DependencyUnavailable) && it.at < view.ago(TICK))
        .collect();
    let instances: BTreeSet<_> = failures.iter().map(|it| it.instance).collect();
    failures.len() > 1 && instances.len() == failures.len()
}

/// Returns the part that should be reported.
fn unreported_fault(view: &View<'_>, instance: &InstanceView) -> Option<&'static str> {
    let began = |fault| {
        let kinds = [fault];
        let mut active = view.faults_since(&kinds, view.now);
        let fault = active
            .find(|it| it.ended.is_none() && it.instance.is_none_or(|number| number == instance.number))?;
        // A paused instance is ready.
        let may_be_paused = instance.is_paused()
            || view.had_on(
                instance.number,
                &[Fault::Pause, Fault::Freeze],
                fault.began.saturating_sub(DEADLINE),
            );
        (!may_be_paused).then_some(fault.began.max(instance.launched_at))
    };
    let has_step = |from, age, select: &dyn Fn(Step, usize) -> bool| {
        instance
            .steps
            .since(from)
            .iter()
            .take_while(|it| it.at < view.ago(age))
            .any(|it| select(it.step, it.number))
    };
    let holds = |number| {
        instance.deliveries.contains(&number)
            && !view.messages[number].steps.has(|step| step == Step::Returned)
    };
    // An instance finds out about the database and the dependency only when it has work.
    let is_work = |step, number| {
        matches!(step, Step::Delivered { .. }) && holds(number) && view.predecessors(number).next().is_none()
    };
    // Repeated connection losses can still spend an attempt, and the message then waits for its retry delay.
    let is_reported = |step, number: usize| {
        let last = view.messages[number]
            .steps
            .last(|step| matches!(step, Step::CallEnded(_) | Step::AttemptSpent(_)));
        let is_waiting = last.is_some_and(|it| matches!(it.step, Step::AttemptSpent(_)));
        step == Step::CallEnded(CallEnd::ReportedOutage) && holds(number) && !is_waiting
    };
    // A message that is known to be bad waits for its retry delay, and shows nothing meanwhile.
    let is_failure = |step, number: usize| {
        step == Step::CallEnded(CallEnd::DependencyUnavailable)
            && view.messages[number]
                .last_attempt()
                .is_none_or(|(_, at)| began(Fault::DependencyOutage) > Some(at))
            && !waits_for_completion(view, number)
            && !began(Fault::DependencyOutage).is_some_and(|at| has_failed_once_on_each(view, number, at))
    };
    if [Fault::BrokerOutage, Fault::Disconnect, Fault::SourceDeleted]
        .into_iter()
        .filter_map(began)
        .any(|at| at < view.ago(RECOVERY_TIME))
    {
        Some("source")
    } else if began(Fault::DatabaseOutage)
        .is_some_and(|at| has_step(at, ACQUIRE_TIMEOUT + DEADLINE + TICK, &is_work))
    {
        Some("database")
    } else if began(Fault::ReportedOutage).is_some_and(|at| has_step(at, TICK, &is_reported)) {
        Some("handler")
    } else if instance.settings.has_breaker
        && !is_quiet(view)
        && !view.had(&STOPS_PROBES, view.ago(RECOVERY_TIME))
        // A full prefetch keeps a failed message at the broker.
        && !instance.reported_since("prefetch", view.ago(RECOVERY_TIME))
        && view
            .instances_since(view.ago(DEADLINE * 2))
            .all(|it| it.not_ready_since.is_empty() && it.exit.is_none())
        && began(Fault::DependencyOutage).is_some_and(|at| has_step(at, DEADLINE * 2, &is_failure))
    {
        Some("circuit breaker")
    } else {
        None
    }
}
