//! In lease mode, one holder at a time calls the handler, and a finished call is not repeated.

use std::time::Duration;

use super::view::View;
use super::{DATABASE_FAULTS, LEASE, Rule, Violation};
use crate::history::{Call, CallEnd, Event, Exit, Kind, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::Mode;
use crate::scenario::traffic::{is_external, is_prepared};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(65);

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    let Kind::Message(number, step) = event.kind else { return Ok(()) };
    let message = &view.messages[number];
    let steps = &message.steps;
    let is_leased_call = |step| matches!(step, Step::Called(Call { may_have_run: Some(_), .. }));
    match step {
        Step::LeaseAcquired { is_takeover: true } => {
            let Some(grant) = message.last_grant() else {
                return Ok(());
            };
            let was_interrupted = grant.instance.is_some_and(|holder| {
                view.instances[holder].exit.is_some() || view.had_on(holder, &DATABASE_FAULTS, grant.at)
            });
            Rule::Lease.require(
                view.now >= grant.at + LEASE && was_interrupted,
                "its lease was taken from a healthy holder",
            )
        }
        // A callee needs no lease, because its claim excludes any other.
        Step::Applied
            if event
                .instance
                .map(|it| view.instances[it].settings)
                .is_some_and(|it| it.mode == Mode::Leased && !it.is_verified()) =>
        {
            let grant = message.last_grant();
            Rule::Lease.require(
                grant.is_some_and(|grant| grant.instance == event.instance),
                "a stale holder completed it",
            )
        }
        Step::Prepared => {
            let last = steps.last(|step| matches!(step, Step::Prepared | Step::Pruned));
            Rule::Lease.require(last.is_none_or(|it| it.step == Step::Pruned), "it was prepared twice")
        }
        Step::Called(Call { may_have_run: Some(may_have_run), .. }) => {
            let is_verified = event.instance.is_some_and(|it| view.instances[it].settings.is_verified());
            Rule::Lease.require(
                is_verified || !is_prepared(number) || steps.has(|step| step == Step::Prepared),
                "it was called before its preparation had committed",
            )?;
            Rule::Lease.require(
                may_have_run || !steps.has(is_leased_call),
                "may_have_run is false after an earlier call",
            )?;
            // Replaying the dead letter of a failed completion repeats the call. Only the first call after a finished one is a repeat.
            let finished = steps
                .last(|step| {
                    step == Step::CallEnded(CallEnd::Succeeded)
                        || step.is_dead_letter()
                        // A second copy replaces the dead letter without changing its row's state.
                        || matches!(step, Step::DeadLetterReported(..))
                        || is_leased_call(step)
                })
                .filter(|it| it.step == Step::CallEnded(CallEnd::Succeeded));
            let Some(holder) = finished.and_then(|it| it.instance).map(|it| &view.instances[it]) else {
                return Ok(());
            };
            let has_lost_result = matches!(holder.exit, Some((_, Exit::Killed)))
                || holder.stopping_at.is_some_and(|at| at + SHUTDOWN_TIMEOUT <= view.now)
                || view.had_on(holder.number, &[Fault::Freeze], message.published_at());
            // A second delivery takes over a lease that expired in an outage.
            let is_takeover = message.last_grant().is_some_and(|grant| {
                grant.step == Step::LeaseAcquired { is_takeover: true }
                    && grant.instance != Some(holder.number)
                    && message.row.is_none()
            });
            // A callee's claim makes a repeat harmless, and the rest of a failed batch has to be repeated.
            Rule::NoRepeatedCall.require(
                holder.settings.mode != Mode::Leased
                    || (holder.settings.is_verified() && !is_external(number))
                    || has_lost_result
                    || is_takeover,
                "a finished call was repeated",
            )
        }
        _ => Ok(()),
    }
}
