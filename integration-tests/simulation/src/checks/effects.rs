//! Every message has exactly one effect, and is acknowledged only once something durable replaces its delivery.

use std::time::Duration;

use super::view::View;
use super::{Rule, Violation};
use crate::history::{Event, Kind, Step};
use crate::scenario::faults::Fault;

pub(super) fn check(view: &View<'_>, event: &Event) -> Result<(), Violation> {
    if let Kind::LossRecorded(is_recorded) = event.kind {
        let was_deleted = view.had(&[Fault::SourceDeleted], Duration::ZERO);
        return Rule::ReportsLoss
            .require(is_recorded == was_deleted, "a loss is recorded without a deletion, or the reverse");
    }
    let Kind::Message(number, step) = event.kind else { return Ok(()) };
    let message = &view.messages[number];
    match step {
        Step::Applied => Rule::OneEffect.require(!message.is_applied, "it was applied twice"),
        Step::Called(call) => {
            let is_left = view.scenario.traffic.is_of_new_type(number)
                && event.instance.is_some_and(|it| view.instances[it].settings.leaves_new_type());
            Rule::NoLoss.require(!is_left, "an instance without its route took it as another type")?;
            Rule::Unchanged.require(call.is_intact, "the handler received a changed message")
        }
        Step::Acknowledged(_) if !message.is_applied && message.row.is_none() => {
            let copies = message.steps.count(|step| matches!(step, Step::Copied(_)));
            let acknowledged = message.steps.count(|step| matches!(step, Step::Acknowledged(_)));
            Rule::NoLoss
                .require(copies > acknowledged, "it was acknowledged without a commit, a row or a copy")
        }
        Step::LeftOver => {
            Err(Rule::Progress.violated("it remains although every cause of failure was fixed"))
        }
        _ => Ok(()),
    }
}

pub(super) fn finish(view: &View<'_>) -> impl Iterator<Item = Violation> {
    let lost = view
        .pending
        .iter()
        .filter(|number| !view.messages[**number].steps.has(|step| step == Step::LeftOver));
    lost.map(|number| Rule::NoLoss.violated("it was never applied, and no copy remains").involving(*number))
}
