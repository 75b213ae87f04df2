//! A message that keeps failing ends as a dead letter, unless an open circuit breaker or the work behind it is reported. On a quiet
//! source, no circuit breaker stays open.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_inbox::dead_letters::State;

use super::quiet::is_quiet;
use super::view::View;
use super::{Rule, TICK, Violation};
use crate::history::{CallEnd, Event, Kind, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::Blocking;
use crate::scenario::traffic::NAMED_DELAY;

const BREAKER: &str = "circuit breaker";

/// The limits on a source that stays quiet, where the retry delays take 35.5 min.
const QUIET: Limits = Limits { failures: 20, time: Duration::from_mins(39) };

/// Otherwise each attempt may be repeated, and may follow several uncounted failures on each instance.
const BUSY: Limits = Limits { failures: 100, time: Duration::from_mins(80) };

/// A breaker learns that the source is quiet from its next failure, which may be that of a slow call.
const CLOSING_TIME: Duration = Duration::from_mins(2);

/// These stop calls, or the recording of their failures.
const INTERRUPTIONS: [Fault; 7] = [
    Fault::Freeze,
    Fault::BrokerOutage,
    Fault::Disconnect,
    Fault::DatabaseOutage,
    Fault::LossyDatabase,
    Fault::ReportedOutage,
    Fault::Pause,
];

struct Limits {
    failures: usize,
    time: Duration,
}

#[derive(Default)]
pub(super) struct Ending {
    failing: BTreeMap<usize, Failing>,
    quiet_since: Option<Duration>,
}

struct Failing {
    since: Duration,
    failures: usize,
    /// Whether the source has stayed quiet, without a success.
    is_alone: bool,
}

impl Ending {
    pub(super) fn record(&mut self, view: &View<'_>, event: &Event) {
        let Kind::Message(number, step) = event.kind else { return };
        match step {
            Step::Published => self.quiet_since = None,
            // An early event has its own timeout. A redelivery that replaces its dead letter is only reported.
            _ if step.is_dead_letter()
                || matches!(
                    step,
                    Step::Applied | Step::Stored(State::Early) | Step::DeadLetterReported(..)
                ) =>
            {
                self.failing.remove(&number);
            }
            // A lease's failed completion is retried within its call's lane, which has its own limit.
            Step::CallEnded(_) if step.is_failure() && !view.messages[number].is_applied => {
                let first = Failing { since: view.now, failures: 0, is_alone: true };
                let failing = self.failing.entry(number).or_insert(first);
                failing.failures += 1;
                // The handler's own delay is not part of the policy's total time.
                if step == Step::CallEnded(CallEnd::NamedDelay) {
                    failing.since += NAMED_DELAY;
                }
            }
            _ => {}
        }
        if matches!(step, Step::Applied | Step::AutoReplayed) {
            self.failing.values_mut().for_each(|failing| failing.is_alone = false);
        }
    }

    pub(super) fn tick(&mut self, view: &View<'_>) -> Vec<Violation> {
        let is_interrupted = view.had(&INTERRUPTIONS, view.ago(TICK));
        let is_quiet = !is_interrupted && !view.pending.is_empty() && is_quiet(view);
        self.quiet_since = is_quiet.then(|| self.quiet_since.unwrap_or(view.now));
        let is_open =
            view.instances_since(view.ago(TICK)).any(|it| it.reported_since(BREAKER, view.ago(TICK)));
        let mut violations = Vec::new();
        if is_open && self.quiet_since.is_some_and(|since| since + CLOSING_TIME == view.now) {
            violations.push(Rule::Ends.violated("a circuit breaker is open although the source is quiet"));
        }
        self.failing.retain(|number, failing| {
            failing.is_alone &= is_quiet;
            let limits = if failing.is_alone { QUIET } else { BUSY };
            let is_excused = is_open || is_interrupted || has_blocked_key(view, *number);
            let is_overdue = failing.failures > limits.failures || failing.since + limits.time < view.now;
            if is_overdue && !is_excused {
                let description =
                    format!("it has failed {} times, and is not a dead letter", failing.failures);
                violations.push(Rule::Ends.violated(description).involving(*number));
            }
            !is_excused && !is_overdue
        });
        violations
    }
}

/// Whether others wait behind it, or it waits itself after a replay or a change of the blocking.
fn has_blocked_key(view: &View<'_>, number: usize) -> bool {
    let Some(key) = view.key(number) else { return false };
    let is_waiting = |other: &usize| view.messages[*other].row == Some(State::Waiting);
    let has_key = |other: &usize| view.key(*other) == Some(key);
    let dead_letters_block = view.running().any(|it| view.blocking(it, number) == Blocking::DeadLetters);
    view.unfinished_rows.iter().any(|other| has_key(other) && is_waiting(other))
        || dead_letters_block && view.dead_rows.iter().any(has_key)
}
