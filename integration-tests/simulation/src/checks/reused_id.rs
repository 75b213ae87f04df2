//! An event of another type that has the id of an applied message becomes a dead letter.

use super::{Rule, Violation};
use crate::history::{Event, Kind, Step};

pub(super) fn check(history: &[Event]) -> Option<Violation> {
    let mut steps = history.iter().filter_map(|event| match event.kind {
        Kind::ReusedId(number, step) => Some((event, number, step)),
        _ => None,
    });
    let (published, number, _) = steps.find(|(.., step)| *step == Step::Published)?;
    let is_outcome =
        |step: Step| step.is_dead_letter() || matches!(step, Step::Called(_) | Step::Acknowledged(_));
    let outcome = steps.find(|(.., step)| is_outcome(*step));
    let description = match outcome {
        Some((.., Step::Called(_))) => "another event with its id reached the handler",
        Some((.., Step::Acknowledged(_))) => "another event with its id was acknowledged as a duplicate",
        Some(_) => return None,
        None => "another event with its id was not dead-lettered",
    };
    let at = outcome.map_or(published.at, |(event, ..)| event.at);
    Some(Violation { at, ..Rule::ReusedId.violated(description).involving(number) })
}
