//! What makes a source quiet: fewer messages are failing than the circuit breaker's threshold, and no other one is unfinished.

use std::time::Duration;

use aftercommit_inbox::dead_letters::State;

use super::view::{InstanceView, View};
use crate::history::Step;
use crate::scenario::settings::Storage;

const THRESHOLD: usize = 5;

/// How long an instance may take to learn of another one's provisional dead letter.
const REVIEW_TIME: Duration = Duration::from_secs(15);

pub(super) fn can_be_quiet(instance: &InstanceView) -> bool {
    instance.settings.has_breaker && instance.settings.storage == Storage::Database
}

/// Whether the source was quiet at an earlier time, as far as this instance could know. What has changed since then is left out.
pub(super) fn was_quiet(view: &View<'_>, instance: &InstanceView, at: Duration) -> bool {
    let changed_at = |number: usize| {
        let changes = |step| {
            matches!(step, Step::Stored(_) | Step::Replayed | Step::AutoReplayed | Step::Delivered { .. })
        };
        view.messages[number].steps.last(changes).map_or(view.now, |it| it.at)
    };
    // The row of an applied message may belong to the consumer's former name.
    let is_unfinished = |number: &&usize| !view.messages[**number].is_applied && changed_at(**number) < at;
    let rows = Vec::from_iter(view.unfinished_rows.iter().filter(is_unfinished));
    let dead = provisional_dead_letters(view).filter(|number| changed_at(*number) + REVIEW_TIME < at);
    let is_new = |number: &usize| view.pending.contains(number) && view.messages[*number].row.is_none();
    can_be_quiet(instance)
        && rows.iter().all(|number| view.messages[**number].row == Some(State::Retrying))
        && rows.len() + dead.count() < THRESHOLD
        && !instance.deliveries.iter().any(|number| is_new(number) && changed_at(*number) < at)
}

/// Whether the source is quiet now, for every instance.
pub(super) fn is_quiet(view: &View<'_>) -> bool {
    let is_failing = |number: &usize| view.messages[*number].row == Some(State::Retrying);
    view.unfinished_rows.len() + provisional_dead_letters(view).count() < THRESHOLD
        && view.unfinished_rows.iter().all(is_failing)
        && view.pending.iter().all(|number| view.messages[*number].row.is_some())
        && view.instances_since(view.now).all(|it| can_be_quiet(it) && it.deliveries.is_empty())
}

fn provisional_dead_letters(view: &View<'_>) -> impl Iterator<Item = usize> {
    view.dead_rows.iter().copied().filter(|number| view.messages[*number].is_provisional)
}
