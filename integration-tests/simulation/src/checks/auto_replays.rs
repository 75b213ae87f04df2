//! A retry or dead letter runs again by itself when traffic returns or a deployment has its route, and at no other time.

use std::time::Duration;

use aftercommit_inbox::dead_letters::State;

use super::quiet::was_quiet;
use super::view::{Entry, MessageView, View};
use super::{DATABASE_FAULTS, RECOVERY_TIME, Rule, TICK, Violation};
use crate::history::{CallEnd, Event, Kind, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Blocking, RETENTION, Settings, Storage};
use crate::scenario::traffic::Behaviour;

/// A trigger is noticed within seconds, but its row may then wait for slow calls.
const MAX_DELAY: Duration = Duration::from_mins(2);

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    let (Kind::Message(number, step), Some(instance)) = (&event.kind, event.instance) else { return Ok(()) };
    let (message, instance) = (&view.messages[*number], &view.instances[instance]);
    let Some(failure) = message.steps.last(Step::is_failure) else { return Ok(()) };
    match step {
        Step::Provisional => Rule::SurvivesOutage.require(
            was_quiet(view, instance, failure.at),
            "it spent a provisional attempt although the source was not quiet",
        ),
        Step::AutoReplayed => {
            let has_trigger = if lacked_route(view, failure) {
                instance.settings.has_route
            } else {
                // Another copy of the message can have run or been replayed since its row was stored.
                message.has_since_stored(Step::Provisional) && has_traffic_since(view, *number, failure.at)
            };
            Rule::AutoReplays.require(has_trigger, "it ran again without a reason")?;
            let is_in_order = view.may_be_set_aside(*number) || !is_overtaken(view, *number);
            Rule::AutoReplays.require(is_in_order, "it ran again although it was overtaken")
        }
        Step::Kept => {
            Rule::AutoReplays.require(!may_run(view, *number), "it was left to the operator without a reason")
        }
        Step::DecodingFailed if !instance.settings.has_route && lacked_route(view, failure) => {
            let replay = message.steps.0.last().filter(|it| it.step == Step::AutoReplayed);
            let has_lost_lease = |replay: &Entry| {
                view.had(&DATABASE_FAULTS, replay.at)
                    || view.had(&[Fault::Pause], replay.at)
                    || view.instances_since(replay.at).any(|it| {
                        Some(it.number) == replay.instance && (it.exit.is_some() || it.stopping_at.is_some())
                    })
                    // It has had to wait for another message of its key.
                    || has_other_of_key(view, *number, replay.at)
            };
            Rule::AutoReplays
                .require(replay.is_none_or(has_lost_lease), "an instance without its route took it back")
        }
        _ => Ok(()),
    }
}

/// Reports the rows that have not run again in time.
pub(super) fn tick(view: &View<'_>) -> Vec<Violation> {
    const OBSTACLES: [Fault; 5] =
        [Fault::DatabaseOutage, Fault::LossyDatabase, Fault::Freeze, Fault::Pause, Fault::ReportedOutage];
    let rows = view.dead_rows.iter().chain(&view.unfinished_rows).copied();
    let is_late = |number: &usize| {
        let overdue = view.ago(MAX_DELAY + TICK)..view.ago(MAX_DELAY);
        triggered_at(view, *number).is_some_and(|at| {
            overdue.contains(&at)
                && !view.had(&OBSTACLES, at.saturating_sub(RECOVERY_TIME))
                // A stalled completion may occupy the only lane.
                && !view.instances_since(at).any(|it| it.reported_since("lease completion", at))
                && may_run(view, *number)
                && !may_wait_for_its_key(view, *number)
        })
    };
    let late = rows.filter(is_late);
    late.map(|number| Rule::AutoReplays.violated("it did not run again by itself").involving(number))
        .collect()
}

/// A dead letter without a route runs in the order of its key's rows, so it waits for an earlier one that is retried.
fn may_wait_for_its_key(view: &View<'_>, number: usize) -> bool {
    let is_retry_of_key = |other: &usize| {
        view.key(*other) == view.key(number) && view.messages[*other].row == Some(State::Retrying)
    };
    !view.messages[number].is_provisional && view.unfinished_rows.iter().any(is_retry_of_key)
}

fn lacked_route(view: &View<'_>, failure: &Entry) -> bool {
    failure.step == Step::DecodingFailed
        && view.scenario.traffic.is_of_new_type(failure.number)
        && failure.instance.is_some_and(|it| !view.instances[it].settings.has_route)
}

fn has_traffic_since(view: &View<'_>, number: usize, at: Duration) -> bool {
    let has_key = |other: &usize| view.key(*other).is_some() && view.key(*other) == view.key(number);
    let has_same_key = |other: &usize| *other != number && has_key(other);
    // A delayed statement records a success as later than it was, and a duplicate of the key is not known to be one before it runs.
    !view.successes.since(at).is_empty()
        || view.had(&DATABASE_FAULTS, at)
        || view.unfinished_rows.iter().any(has_same_key)
        || view.instances_since(at).any(|it| {
            // An earlier delivery may only now have reached a lane.
            it.deliveries.iter().any(has_key)
                || it.steps.since(at).iter().any(|entry| {
                    matches!(entry.step, Step::Delivered { .. }) && view.key(entry.number) == view.key(number)
                })
        })
}

/// Whether a later message of its key was applied while it was a dead letter.
fn is_overtaken(view: &View<'_>, number: usize) -> bool {
    let message = &view.messages[number];
    let Some(dead) = message.steps.last(Step::is_dead_letter).filter(|_| message.row == Some(State::Dead))
    else {
        return false;
    };
    let is_later = |it: &&Entry| it.number > number && view.key(it.number) == view.key(number);
    let mut applied = view.successes.since(dead.at).iter().filter(is_later);
    // Of two messages that were published together, either may have been stored first.
    let first_failure = message.steps.0.iter().find(|it| it.step.is_failure()).map_or(dead.at, |it| it.at);
    let stored_at = message.steps.since(first_failure).iter().find(|it| matches!(it.step, Step::Stored(_)));
    view.key(number).is_some()
        && has_constant_settings(view, message)
        && applied.any(|it| Some(view.messages[it.number].published_at()) > stored_at.map(|it| it.at))
}

/// Whether another message of its key has been stored or replayed since this time.
fn has_other_of_key(view: &View<'_>, number: usize, since: Duration) -> bool {
    let mut others =
        (0..view.messages.len()).filter(|other| *other != number && view.key(*other) == view.key(number));
    let is_change = |step| matches!(step, Step::Stored(_) | Step::Replayed);
    others.any(|other| view.messages[other].steps.since(since).iter().any(|it| is_change(it.step)))
}

fn has_constant_settings(view: &View<'_>, message: &MessageView) -> bool {
    is_constant(view, message, |it| (it.blocking, it.storage, it.has_breaker))
}

/// Whether all instances since the message was published agree on these settings.
fn is_constant<T: PartialEq>(view: &View<'_>, message: &MessageView, select: impl Fn(Settings) -> T) -> bool {
    let values = Vec::from_iter(view.instances_since(message.published_at()).map(|it| select(it.settings)));
    values.windows(2).all(|pair| pair[0] == pair[1])
}

/// When its reason to run again arose.
fn triggered_at(view: &View<'_>, number: usize) -> Option<Duration> {
    let message = &view.messages[number];
    if !message.is_provisional && message.row != Some(State::Dead) {
        return None;
    }
    let failure = message.steps.last(Step::is_failure)?;
    if message.is_provisional {
        let is_evidence = |it: &&Entry| {
            // An instance that is killed may not have shared its last successes.
            let exit = it.instance.and_then(|number| view.instances[number].exit.as_ref());
            exit.is_none_or(|(exited, _)| *exited > it.at + TICK)
                && view.scenario.traffic.messages[it.number].behaviour == Behaviour::Good
                && view.messages[it.number].published_at() > failure.at + TICK
        };
        return view.successes.since(failure.at).iter().find(is_evidence).map(|it| it.at);
    }
    let with_route =
        view.running().filter(|it| it.settings.has_route && it.settings.storage == Storage::Database);
    let deployed_at = with_route.map(|it| it.launched_at).min().filter(|_| lacked_route(view, failure))?;
    Some(deployed_at.max(failure.at))
}

/// Whether a replay that skips overtaken dead letters certainly takes it.
fn may_run(view: &View<'_>, number: usize) -> bool {
    let message = &view.messages[number];
    let Some(first_failure) = message.steps.0.iter().find(|it| it.step.is_failure()) else { return false };
    let Some(instance) = view.running().next() else { return false };
    let attempts = message.steps.count(|step| matches!(step, Step::AttemptSpent(_)));
    let is_tracked = match view.blocking(instance, number) {
        _ if view.key(number).is_none() || message.row != Some(State::Dead) => true,
        Blocking::DeadLetters => true,
        // Any other dead letter has let the later messages of its key pass unrecorded.
        Blocking::Retries => {
            message.is_provisional
                && message.steps.count(Step::is_dead_letter) == message.provisional_dead_letters
        }
        Blocking::Nothing => {
            let is_other_dead = |other: &usize| *other != number && view.key(*other) == view.key(number);
            message.steps.count(|step| step == Step::Provisional) == attempts
                && !view.dead_rows.iter().any(is_other_dead)
                && !has_other_of_key(view, number, first_failure.at)
        }
    };
    is_tracked
        && !message.is_applied
        && !may_be_forgotten(view, first_failure.at)
        && !view.scenario.settings.is_sequenced
        && !message.steps.has(|step| step == Step::CallEnded(CallEnd::NamedDelay))
        && has_constant_settings(view, message)
        && is_constant(view, message, |it| it.derives_key)
}

/// Whether the inbox may have pruned the record of a copy that was handled after this time.
fn may_be_forgotten(view: &View<'_>, since: Duration) -> bool {
    since + RETENTION <= view.now + TICK && view.instances.iter().any(|it| it.settings.has_retention)
}
