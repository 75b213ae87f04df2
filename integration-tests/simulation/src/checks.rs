//! Checks a history against the guarantees. The checks know the documented rules, and share no code with the consumer.

mod attempts;
mod auto_replays;
mod effects;
mod ending;
mod health;
mod leases;
mod lifecycle;
mod order;
mod progress;
mod quiet;
mod reused_id;
pub(crate) mod view;

use std::time::Duration;

use self::view::View;
use crate::history::{Event, Kind};
use crate::scenario::Scenario;
use crate::scenario::faults::Fault;

/// How often progress and health are checked.
const TICK: Duration = Duration::from_secs(5);
/// How long the consumer may take to resume after a fault has ended, and to report one or its end.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// The faults that can delay any statement.
const DATABASE_FAULTS: [Fault; 3] = [Fault::DatabaseOutage, Fault::LossyDatabase, Fault::Freeze];

/// The documented defaults.
pub(crate) const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_secs(30), Duration::from_mins(5), Duration::from_mins(30)];
const LEASE: Duration = Duration::from_secs(30);
const DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    OneEffect,
    NoLoss,
    ReusedId,
    Unchanged,
    Order,
    Attempts,
    RetryDelay,
    CrashLimit,
    DeadLetters,
    SurvivesOutage,
    Ends,
    AutoReplays,
    NoRepeatedCall,
    Lease,
    Shutdown,
    Pause,
    RateLimit,
    Progress,
    ReportsFault,
    ReportsRecovery,
    ReportsLoss,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) description: String,
    pub(crate) at: Duration,
    /// The message concerned, followed by any other that is involved.
    pub(crate) messages: Vec<usize>,
    pub(crate) instance: Option<usize>,
}

impl Rule {
    fn violated(self, description: impl Into<String>) -> Violation {
        let description = description.into();
        Violation { rule: self, description, at: Duration::ZERO, messages: Vec::new(), instance: None }
    }

    fn require(self, holds: bool, description: &str) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(self.violated(description)) }
    }
}

impl Violation {
    fn involving(mut self, number: usize) -> Self {
        self.messages.push(number);
        self
    }
}

/// Each check sees an event together with the view from just before it.
pub(crate) fn check(scenario: &Scenario, history: &[Event]) -> Vec<Violation> {
    let (mut view, mut progress, mut violations) =
        (View::new(scenario), progress::Progress::default(), Vec::new());
    let mut report = |view: &View<'_>, violation: Violation| {
        violations.push(Violation { at: view.now, ..violation });
    };
    let mut ending = ending::Ending::default();
    let mut next_tick = TICK;
    for event in history {
        while next_tick < event.at {
            (view.now, next_tick) = (next_tick, next_tick + TICK);
            progress
                .tick(&view)
                .into_iter()
                .chain(health::tick(&view))
                .chain(ending.tick(&view))
                .chain(auto_replays::tick(&view))
                .for_each(|violation| report(&view, violation));
        }
        view.now = event.at;
        for check in [
            effects::check,
            order::check,
            attempts::check,
            leases::check,
            lifecycle::check,
            auto_replays::check,
        ] {
            if let Err(mut violation) = check(&view, event) {
                if let Kind::Message(number, _) = event.kind {
                    violation.messages.insert(0, number);
                }
                report(&view, Violation { instance: event.instance, ..violation });
            }
        }
        progress.record(&view, event);
        ending.record(&view, event);
        view.record(event);
    }
    effects::finish(&view).chain(attempts::finish(&view)).for_each(|violation| report(&view, violation));
    violations.extend(reused_id::check(history));
    violations
}
