//! When an instance may call its handler, and how it may end.

use std::time::Duration;

use super::view::{InstanceView, View};
use super::{DATABASE_FAULTS, RECOVERY_TIME, Rule, Violation};
use crate::history::{CallEnd, Event, Exit, Kind, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::Mode;

/// An instance reads the pause every second.
const PAUSE_DELAY: Duration = Duration::from_secs(2);
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const RATE_WINDOW_SECONDS: u32 = 20;

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    let Some(instance) = event.instance.and_then(|number| view.instances.get(number)) else { return Ok(()) };
    match &event.kind {
        Kind::Message(_, Step::Called(call)) if !call.continues_batch => {
            let is_in_flight = |at| view.now < at + preparation_time(view, instance);
            Rule::Shutdown.require(
                instance.stopping_at.is_none_or(is_in_flight),
                "a handler started during a graceful shutdown",
            )?;
            Rule::Pause
                .require(paused_at(view).is_none_or(is_in_flight), "a handler started during a pause")?;
            check_rate(view, instance)
        }
        Kind::Health(health) if health.is_paused => Rule::Pause.require(
            instance.deliveries.is_empty() && instance.calls.is_empty(),
            "a paused instance holds a delivery or runs a handler",
        ),
        Kind::Exited(Exit::Failed(error)) => {
            Err(Rule::Shutdown.violated(format!("the consumer failed: {error}")))
        }
        Kind::Exited(Exit::Stopped) => check_finished_work(view, instance),
        Kind::Exited(Exit::ShutdownTimedOut) => {
            let since = instance.stopping_at.unwrap_or_default();
            // It may also wait for the claim of another instance's slow call.
            let is_busy = view.instances_since(since).any(|it| {
                !it.calls.is_empty()
                    || it
                        .steps
                        .since(view.ago(RECOVERY_TIME / 2))
                        .iter()
                        .any(|it| matches!(it.step, Step::CallEnded(_) | Step::WriteFailed))
            });
            let has_fault = view.had(&DATABASE_FAULTS, since)
                || view.had(&[Fault::BrokerOutage, Fault::Disconnect], since);
            Rule::Shutdown.require(is_busy || has_fault, "an idle instance's shutdown timed out")
        }
        _ => Ok(()),
    }
}

/// A message is in flight from the request for its lease or its sequence number, which may wait for a lock.
fn preparation_time(view: &View<'_>, instance: &InstanceView) -> Duration {
    match instance.settings.mode == Mode::Leased || instance.settings.is_sequenced {
        false => Duration::ZERO,
        true if view.had(&DATABASE_FAULTS, view.ago(RECOVERY_TIME)) => view.now,
        true => LOCK_TIMEOUT,
    }
}

/// Returns when every instance had read the current pause.
fn paused_at(view: &View<'_>) -> Option<Duration> {
    // The fault ends when the operator's command returns, which can be after an instance has seen its commit.
    let pause = view
        .scenario
        .faults
        .iter()
        .rfind(|it| it.fault == Fault::Pause && (it.at..it.at + it.duration).contains(&view.now))?;
    let is_known = view.faults_since(&[Fault::Pause], view.now).any(|active| active.began == pause.at)
        && !view.had(&DATABASE_FAULTS, view.ago(RECOVERY_TIME));
    is_known.then_some(pause.at + PAUSE_DELAY)
}

fn check_rate(view: &View<'_>, instance: &InstanceView) -> Result<(), Violation> {
    let Some(limit) = instance.settings.rate_limit else { return Ok(()) };
    let recent = instance.steps.since(view.ago(Duration::from_secs(RATE_WINDOW_SECONDS.into())));
    // Each lane may have been admitted before the window, with a batch of one second's messages.
    let allowed = (limit * (RATE_WINDOW_SECONDS + 1)) as usize + 16;
    let calls = || recent.iter().filter(|entry| matches!(entry.step, Step::Called(_))).count();
    Rule::RateLimit.require(recent.len() <= allowed || calls() <= allowed, "the handler was called too often")
}

fn check_finished_work(view: &View<'_>, instance: &InstanceView) -> Result<(), Violation> {
    let since = instance.stopping_at.unwrap_or_default();
    let steps = instance.steps.since(since);
    // One failure rolls a whole batch back.
    let may_roll_back = view.had(&DATABASE_FAULTS, since.saturating_sub(RECOVERY_TIME * 2))
        || steps
            .iter()
            .any(|entry| entry.step.is_failure() || entry.step == Step::CallEnded(CallEnd::ReportedOutage))
        || instance.settings.is_sequenced && instance.settings.mode == Mode::SharedTransaction;
    let abandoned = steps
        .iter()
        .find(|it| it.step == Step::CallEnded(CallEnd::Succeeded) && !view.messages[it.number].is_applied);
    match abandoned.filter(|_| !may_roll_back) {
        Some(entry) => Err(Rule::Shutdown
            .violated("a graceful shutdown did not commit a finished call")
            .involving(entry.number)),
        None => Ok(()),
    }
}
