//! A message overtakes an earlier one of its key only where the settings allow that.

use aftercommit_memory::Distribution;

use super::view::View;
use super::{Rule, Violation};
use crate::history::{Event, Kind, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::Blocking;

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
    let message = &view.messages[number];
    !view.scenario.settings.is_sequenced
        && view.instances_since(message.published_at()).any(|instance| {
            let is_unordered =
                view.scenario.distribution == Distribution::Competing && instance.settings.instances > 1;
            // Repeated connection losses and the idle timeout of a frozen transaction are failures, for which a circuit breaker spends no
            // attempt.
            let may_fail_unseen = || {
                instance.settings.has_breaker
                    && view.had(&[Fault::LossyDatabase, Fault::Freeze], message.published_at())
            };
            is_unordered
                || match instance.settings.blocking {
                    Blocking::Nothing => message.steps.has(|step| {
                        step.is_failure()
                            || matches!(step, Step::AttemptSpent(_) | Step::Stored(_))
                            || matches!(step, Step::Called(_)) && may_fail_unseen()
                    }),
                    Blocking::Retries => message.steps.has(Step::is_dead_letter),
                    Blocking::DeadLetters => false,
                }
        })
}
