//! The rules for rows that run again by themselves. Their [`Trigger`] is stored in the columns `awaits` and `route_version`.

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{MissingRoute, PendingReplay, Record, Scope, Transition, Trigger};

/// The trigger of a row after a transition, with texts that can be stored.
pub(crate) fn after(transition: &Transition) -> Option<Trigger> {
    let storable = |text: Option<&String>| text.map(|text| readable(text, MAX_FIELD));
    match (transition.trigger.as_ref()?, transition.state()) {
        (Trigger::Traffic, State::Retrying | State::Dead) => Some(Trigger::Traffic),
        (Trigger::Refusals, State::Dead) => Some(Trigger::Refusals),
        (Trigger::Repair, State::Retrying) => Some(Trigger::Repair),
        (Trigger::Route(route), State::Dead) => {
            let event_type = storable(route.event_type.as_ref());
            let version = storable(route.version.as_ref());
            Some(Trigger::Route(MissingRoute::new(event_type, version, route.wait)))
        }
        _ => None,
    }
}

/// Whether a transition leaves a dead letter with a key that only an outage may have caused.
pub(crate) fn is_provisional_with_key(record: &Record, transition: &Transition) -> bool {
    let is_provisional = transition.state() == State::Dead && transition.trigger == Some(Trigger::Traffic);
    is_provisional && record.ordering_key.is_some()
}

/// What a row is when it runs again.
pub(crate) struct Replayed {
    pub(crate) state: State,
    pub(crate) attempts: u32,
    pub(crate) trigger: Option<Trigger>,
}

/// Returns `None` if it is not the row's turn.
pub(crate) fn replay(row: &PendingReplay, attempts: u32) -> Option<Replayed> {
    match row.stamp.trigger.as_ref()? {
        Trigger::Traffic => {
            let attempts = attempts.saturating_sub(row.repeats_attempt.into());
            Some(Replayed { state: State::Retrying, attempts, trigger: None })
        }
        Trigger::Refusals => {
            Some(Replayed { state: State::Retrying, attempts: 0, trigger: Some(Trigger::Repair) })
        }
        // It has not run yet, so the later rows of its key can be loaded with it.
        _ => {
            let is_first = row.stamp.first_unfinished.is_none_or(|first| first > row.id);
            is_first.then_some(Replayed { state: State::Waiting, attempts: 0, trigger: None })
        }
    }
}

/// Whether a row is a dead letter that may not block its key. [`Scope::dead_letter_blocks`] then decides by the key.
pub(crate) fn can_be_overtaken(scope: &Scope, row: &PendingReplay) -> bool {
    let blocks = !scope.passes_dead_letters() || (scope.blocks_keys && row.stamp.blocks_key);
    row.state == State::Dead && !blocks
}

/// Why a row runs again, for its history.
pub(crate) const fn reason(row: &PendingReplay) -> &'static str {
    match row.stamp.trigger {
        Some(Trigger::Route(_)) => "a deployment has its route",
        Some(Trigger::Refusals) => "a series of refusals has followed",
        _ => "traffic has returned",
    }
}
