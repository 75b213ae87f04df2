//! A message overtakes an earlier one of its key only where the settings allow that.

use aftercommit_memory::driver::Distribution;

use super::view::View;
use super::{Rule, Violation};
use crate::history::{Event, Kind, Step};
use crate::scenario::settings::{Blocking, Order};

/// How often a message runs again after losing its connection, before that is a failure.
const MAX_RERUNS: usize = 3;

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    let Kind::Message(number, Step::Applied) = event.kind else { return Ok(()) };
    match view.predecessors(number).find(|earlier| !may_be_overtaken(view, *earlier)) {
        Some(earlier) => {
            Err(Rule::Order.violated(format!("it overtook message {earlier} of its key")).involving(earlier))
        }
        None => Ok(()),
    }
}

/// The weakest settings since the message was published decide.
fn may_be_overtaken(view: &View<'_>, number: usize) -> bool {
    if view.may_be_set_aside(number) {
        return true;
    }
    let message = &view.messages[number];
    !view.scenario.settings.is_sequenced
        && view.instances_since(message.published_at()).any(|instance| {
            let is_unordered = instance.settings.order == Order::None
                && view.scenario.distribution == Distribution::Competing
                && instance.settings.instances > 1;
            // A circuit breaker may spend no attempt for these failures.
            let has_failed_transaction = || {
                message.missed_deadline_at.is_some()
                    || message.steps.has(|step| step == Step::WriteLost { timed_out: true })
                    || message.steps.count(|step| matches!(step, Step::WriteLost { .. })) > MAX_RERUNS
            };
            is_unordered
                || match view.blocking(instance, number) {
                    Blocking::Nothing => {
                        message.steps.has(|step| {
                            step.is_failure() || matches!(step, Step::AttemptSpent(_) | Step::Stored(_))
                        }) || instance.settings.has_breaker && has_failed_transaction()
                    }
                    Blocking::Retries => {
                        message.steps.count(Step::is_dead_letter) > message.provisional_dead_letters
                    }
                    Blocking::DeadLetters => false,
                }
        })
}
