//! Explains a violation, and sums up many seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::checks::Violation;
use crate::coverage;
use crate::history::{Event, Kind, Time};
use crate::scenario::Scenario;

/// How far back the history of an instance goes, when no message is concerned.
const INSTANCE_HISTORY: Duration = Duration::from_mins(3);
/// The lines that are shown from the beginning and from the end of a long history.
const SHOWN: (usize, usize) = (10, 40);

/// Returns the violation in one line.
pub(crate) fn headline(seed: u64, violation: &Violation) -> String {
    let Violation { rule, description, at, messages, instance } = violation;
    let subject = messages
        .first()
        .map(|it| format!("message {it}"))
        .or_else(|| instance.map(|it| format!("instance {it}")));
    format!("seed {seed}: FAILED: {rule:?} at {}, {}: {description}", Time(*at), subject.unwrap_or_default())
}

/// Returns the violation, with the history of its messages and the faults and deploys around them.
pub(crate) fn explain(scenario: &Scenario, history: &[Event], violation: &Violation) -> String {
    let Violation { at, messages, instance, .. } = violation;
    let mut lines = vec![headline(scenario.seed, violation), scenario.to_string()];
    for (number, message) in messages.iter().map(|number| (number, scenario.traffic.messages[*number])) {
        let key = message.key.map_or_else(|| "no key".to_owned(), |key| format!("key {key}"));
        lines.push(format!("message {number} has {key} and the behaviour {:?}", message.behaviour));
    }
    let history = &history[..history.partition_point(|event| event.at <= *at)];
    let is_concerned = |event: &Event| match event.kind {
        Kind::Message(..) if messages.is_empty() => {
            event.instance == *instance && event.at + INSTANCE_HISTORY >= *at
        }
        Kind::Message(number, _) | Kind::ReusedId(number, _) => messages.contains(&number),
        _ => false,
    };
    let recent = history.partition_point(|event| event.at + INSTANCE_HISTORY < *at);
    let (before, during) =
        history.split_at(history.iter().position(is_concerned).unwrap_or(recent).min(recent));
    let deployed = before.iter().rfind(|event| matches!(event.kind, Kind::Launched(_)));
    let involved = BTreeSet::from_iter(
        during.iter().filter(|event| is_concerned(event)).filter_map(|event| event.instance),
    );
    let is_context = |event: &Event| {
        let (is_recent, is_involved) =
            (event.at + INSTANCE_HISTORY >= *at, event.instance.is_none_or(|it| involved.contains(&it)));
        match event.kind {
            Kind::Message(..) => false,
            Kind::UnansweredCommit => is_involved && event.at + Duration::from_secs(1) >= *at,
            Kind::Health(_) | Kind::Rebalanced => is_recent,
            _ => is_recent || is_involved,
        }
    };
    let events =
        deployed.into_iter().chain(during.iter().filter(|event| is_concerned(event) || is_context(event)));
    let mut events = Vec::from_iter(events.map(Event::to_string));
    if let Some(omitted @ 1..) = events.len().checked_sub(SHOWN.0 + SHOWN.1) {
        events.splice(SHOWN.0..SHOWN.0 + omitted, [format!("({omitted} more events)")]);
    }
    lines.append(&mut events);
    lines.push(format!("for all events: cargo xtask simulate --seed {} --trace\n", scenario.seed));
    lines.join("\n  ")
}

#[derive(Default)]
pub(crate) struct Summary {
    seeds: BTreeSet<u64>,
    pub(crate) failed: BTreeSet<u64>,
    simulated: Duration,
    counts: BTreeMap<String, usize>,
}

impl Summary {
    pub(crate) fn add(&mut self, scenario: &Scenario, history: &[Event], violations: &[Violation]) {
        self.seeds.insert(scenario.seed);
        self.simulated += history.last().map_or(Duration::ZERO, |event| event.at);
        for (name, count) in coverage::count(scenario, history) {
            *self.counts.entry(name).or_default() += count;
        }
        if !violations.is_empty() {
            self.failed.insert(scenario.seed);
        }
    }

    /// Prints the counts. Returns whether every mechanism and fault occurred.
    pub(crate) fn print_coverage(&self) -> bool {
        for (name, count) in &self.counts {
            println!(
                "{count:>9}  {name}{}",
                if *count == 0 { ": FAILED: it never occurred; run more seeds" } else { "" }
            );
        }
        self.counts.values().all(|count| *count > 0)
    }

    pub(crate) fn totals(&self, elapsed: Duration) -> String {
        let (hours, seconds) = (self.simulated.as_secs_f64() / 3600.0, elapsed.as_secs_f64());
        format!(
            "{} seeds, {} failed; {hours:.0} simulated hours in {seconds:.1} s, {:.1} per second",
            self.seeds.len(),
            self.failed.len(),
            hours / seconds
        )
    }
}
