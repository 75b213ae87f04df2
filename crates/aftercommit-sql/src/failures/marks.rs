//! The negative values of the column `last_applied`, which otherwise only early events use. Databases store them, so they must not change.
//!
//! Every release overwrites that column when it stores or replays a row. So a mark never outlasts the failure that it describes, even
//! beside instances and tools that do not know it.
//!
//! An earlier release blocks a key only for a row that is not dead. So a dead letter that must block its key as a retry does gets a
//! *placeholder*: a copy that is never due. Unlike the dead letter's own row, operators do not see it.

use aftercommit_inbox::failures::{MissingRoute, PendingReplay, Scope, State, Transition, Trigger};

/// A retry that waits for traffic. It has its own mark, so that it loses its trigger when an operator dead-letters it.
pub(crate) const PROVISIONAL_RETRY: i64 = -1;
/// A dead letter that waits for traffic.
pub(crate) const PROVISIONAL_DEAD: i64 = -2;
/// A dead letter without a route, whose message has no version.
const NO_VERSION: i64 = -16;
/// The same with a version that is not a number.
const OTHER_VERSION: i64 = NO_VERSION - 1;
/// The same with version 0. Higher versions count down from here.
const VERSION_ZERO: i64 = NO_VERSION - 2;
/// The placeholder of the dead letter with id 0. Higher ids count down from here.
pub(crate) const PLACEHOLDER: i64 = -(1 << 40);

/// The mark of a row in this state.
pub(crate) fn of(trigger: &Trigger, state: State) -> Option<i64> {
    match (trigger, state) {
        (Trigger::Traffic, State::Retrying) => Some(PROVISIONAL_RETRY),
        (Trigger::Traffic, State::Dead) => Some(PROVISIONAL_DEAD),
        (Trigger::Route(route), State::Dead) => Some(of_version(route.version.as_deref())),
        _ => None,
    }
}

fn of_version(version: Option<&str>) -> i64 {
    let Some(version) = version else { return NO_VERSION };
    // Routes compare the text, so `01` is not version 1.
    let number = version.parse::<u32>().ok().filter(|number| number.to_string() == version);
    number.map_or(OTHER_VERSION, |number| VERSION_ZERO - i64::from(number))
}

/// The reverse of [`of`].
pub(crate) fn trigger(mark: i64, state: State, event_type: Option<&str>) -> Option<Trigger> {
    let version = match (mark, state) {
        (PROVISIONAL_RETRY, State::Retrying) | (PROVISIONAL_DEAD, State::Dead) => {
            return Some(Trigger::Traffic);
        }
        (NO_VERSION, State::Dead) => None,
        (OTHER_VERSION, State::Dead) => Some("other".to_owned()),
        (_, State::Dead) => Some(u32::try_from(VERSION_ZERO.checked_sub(mark)?).ok()?.to_string()),
        _ => return None,
    };
    Some(Trigger::Route(MissingRoute::new(event_type.map(str::to_owned), version)))
}

/// The value of the column after a transition.
pub(crate) fn after(transition: &Transition) -> Option<i64> {
    let gap = transition.gap.as_ref().map(|gap| gap.last_applied);
    gap.or_else(|| of(transition.trigger.as_ref()?, transition.state()))
}

/// The state and the attempts with which a row runs again, or `None` if it is not its turn.
pub(crate) fn replay(row: &PendingReplay, attempts: u32) -> Option<(State, u32)> {
    if row.stamp.mark? > NO_VERSION {
        return Some((State::Retrying, attempts.saturating_sub(row.repeats_attempt.into())));
    }
    // It has not run yet, so the later rows of its key can be loaded with it.
    row.stamp.first_unfinished.is_none_or(|first| first > row.id).then_some((State::Waiting, 0))
}

/// Whether a row is a dead letter that does not block its key, by itself or through a placeholder.
pub(crate) fn can_be_overtaken(scope: &Scope, row: &PendingReplay) -> bool {
    let is_provisional = row.stamp.mark == Some(PROVISIONAL_DEAD);
    let blocks = scope.dead_letters_block || (scope.blocks_keys && is_provisional);
    row.state == State::Dead && !blocks
}

/// Why a row runs again, for its history.
pub(crate) fn reason(row: &PendingReplay) -> &'static str {
    let lacked_route = row.stamp.mark.is_some_and(|mark| mark <= NO_VERSION);
    if lacked_route { "a deployment has its route" } else { "traffic has returned" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(version: Option<&str>) -> Trigger {
        Trigger::Route(MissingRoute::new(Some("paid".to_owned()), version.map(str::to_owned)))
    }

    #[test]
    fn marks_are_stable_and_keep_what_a_route_compares() {
        let cases = [
            (None, -16, None),
            (Some("0"), -18, Some("0")),
            (Some("4294967295"), -4_294_967_313, Some("4294967295")),
            (Some("01"), -17, Some("other")),
            (Some("1.2"), -17, Some("other")),
        ];
        for (version, mark, read) in cases {
            assert_eq!(of(&route(version), State::Dead), Some(mark));
            assert_eq!(trigger(mark, State::Dead, Some("paid")), Some(route(read)));
        }
    }

    #[test]
    fn other_values_are_no_triggers() {
        for (mark, state) in
            [(PROVISIONAL_RETRY, State::Dead), (7, State::Dead), (PLACEHOLDER - 1, State::Dead)]
        {
            assert_eq!(trigger(mark, state, None), None);
        }
    }
}
