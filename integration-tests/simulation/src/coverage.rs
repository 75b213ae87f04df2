//! Counts the mechanisms and faults that took effect. A setting counts only when a message was applied under it.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{FailureClass, Settled};
use aftercommit_inbox::dead_letters::State;
use aftercommit_memory::driver::{Distribution, QueueKind};

use crate::history::{Call, Event, Kind, Step};
use crate::scenario::Scenario;
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Blocking, Mode, Order, Settings, Storage};
use crate::scenario::traffic::Behaviour;

const SETTINGS: &[(&str, fn(Settings, Distribution) -> bool)] = &[
    ("competing consumers", |_, broker| broker == Distribution::Competing),
    ("a single active consumer", |_, broker| broker == Distribution::SingleActive),
    ("partitions", |_, broker| matches!(broker, Distribution::Partitioned(_))),
    ("one instance", |it, _| it.instances == 1),
    ("three instances", |it, _| it.instances == 3),
    ("single transactions", |it, _| it.mode == Mode::Single),
    ("shared transactions", |it, _| it.mode == Mode::SharedTransaction),
    ("a batch handler", |it, _| it.mode == Mode::BatchHandler),
    ("leases", |it, _| it.mode == Mode::Leased),
    ("verified calls", |it, _| it.is_verified()),
    ("verified batches", |it, _| it.sends_batches()),
    ("failures at the broker", |it, _| it.storage == Storage::Broker),
    ("failures in the database", |it, _| it.storage == Storage::Database),
    ("blocking keys", |it, _| it.blocking == Blocking::Retries),
    ("blocking dead letters", |it, _| it.blocking == Blocking::DeadLetters),
    ("a rate limit", |it, _| it.rate_limit.is_some()),
    ("a derived key", |it, _| it.derives_key),
    ("sequences", |it, _| it.is_sequenced),
    ("a new name", |it, _| it.is_renamed),
    ("a missing route", |it, _| !it.has_route),
    ("a type left to another deployment", |it, _| it.leaves_new_type()),
    ("an unordered service", |it, _| it.is_service && it.order == Order::None),
    ("the default order", |it, _| it.order == Order::Keys && !it.states_order),
    ("the default order and ordered_keyless", |it, _| it.order == Order::KeysAndKeylessRetries),
    ("an ordered service", |it, _| it.order == Order::KeysAndKeyless && it.states_order),
    ("a recorded order", |it, _| it.order == Order::KeysAndKeyless && !it.states_order),
];

const STEPS: &[(&str, fn(Step) -> bool)] = &[
    ("redelivery", |it| it == Step::Delivered { is_repeat: true }),
    ("staged acknowledgement", |it| it == Step::Acknowledged(Settled::Staged)),
    ("call with several messages", |it| matches!(it, Step::Called(Call { continues_batch: true, .. }))),
    ("retry in a tier", |it| matches!(it, Step::Copied(QueueKind::RetryTier(_)))),
    ("retry in the database", |it| it == Step::Stored(State::Retrying)),
    ("stored behind a blocked key", |it| it == Step::Stored(State::Waiting)),
    ("stored early event", |it| it == Step::Stored(State::Early)),
    ("dead letter at the broker", |it| it == Step::Copied(QueueKind::DeadLetters)),
    ("dead letter in the database", |it| it == Step::Stored(State::Dead)),
    ("attempt limit", |it| matches!(it, Step::DeadLetterReported(FailureClass::Transient, _))),
    ("crash limit", |it| matches!(it, Step::DeadLetterReported(FailureClass::Crash, _))),
    ("replay", |it| it == Step::Replayed),
    ("provisional attempt", |it| it == Step::Provisional),
    ("automatic replay", |it| it == Step::AutoReplayed),
    ("transaction before a call", |it| it == Step::Prepared),
    ("lease takeover", |it| it == Step::LeaseAcquired { is_takeover: true }),
    ("pruned record", |it| it == Step::Pruned),
];

const HEALTH_PARTS: [&str; 6] =
    ["source", "database", "handler", "circuit breaker", "stored failures", "prefetch"];

/// Returns every counter by name, including those that are zero.
pub(crate) fn count(scenario: &Scenario, history: &[Event]) -> BTreeMap<String, usize> {
    let (mut launched, mut applied, mut steps, mut others) =
        (Vec::<Settings>::new(), Vec::new(), Vec::new(), Vec::new());
    for Event { instance, kind, .. } in history {
        match *kind {
            Kind::Launched(settings) => launched.push(settings),
            Kind::Message(_, Step::Applied) => applied.extend(instance.map(|it| launched[it])),
            Kind::Message(_, step) => steps.push(step),
            _ => others.push(kind),
        }
    }
    let events = |select: &dyn Fn(&Kind) -> bool| others.iter().filter(|kind| select(kind)).count();
    let mut counts = BTreeMap::from([
        ("fault: unanswered commit".to_owned(), events(&|it| *it == Kind::UnansweredCommit)),
        ("fault: changed settings".to_owned(), launched.windows(2).filter(|pair| pair[0] != pair[1]).count()),
        ("fault: resend".to_owned(), scenario.traffic.publishes.len() - scenario.traffic.messages.len()),
        ("fault: reused id".to_owned(), events(&|it| matches!(it, Kind::ReusedId(_, Step::Published)))),
        ("mechanism: keyless dead letter passed".to_owned(), passed_keyless_dead_letters(scenario, history)),
        ("mechanism: rebalance".to_owned(), events(&|it| *it == Kind::Rebalanced)),
        ("mechanism: pause".to_owned(), events(&|it| matches!(it, Kind::Health(health) if health.is_paused))),
    ]);
    for (name, select) in SETTINGS {
        counts.insert(
            format!("applied with {name}"),
            applied.iter().filter(|it| select(**it, scenario.distribution)).count(),
        );
    }
    for (name, select) in STEPS {
        counts.insert(format!("mechanism: {name}"), steps.iter().filter(|it| select(**it)).count());
    }
    for part in HEALTH_PARTS {
        counts.insert(
            format!("not ready: {part}"),
            events(&|it| matches!(it, Kind::Health(health) if health.not_ready.contains(&part))),
        );
    }
    for fault in Fault::ALL.map(|(_, it)| it).into_iter().chain([Fault::SourceDeleted]) {
        counts.insert(format!("fault: {fault:?}"), events(&|it| *it == Kind::FaultBegan(fault)));
    }
    for behaviour in Behaviour::UNUSUAL.map(|(_, it)| it).into_iter().chain([Behaviour::Ignored]) {
        counts.insert(
            format!("message: {behaviour:?}"),
            scenario.traffic.messages.iter().filter(|it| it.behaviour == behaviour).count(),
        );
    }
    counts
}

/// Counts the messages without a key that an ordered consumer applied while an earlier one was a dead letter.
fn passed_keyless_dead_letters(scenario: &Scenario, history: &[Event]) -> usize {
    if scenario.settings.order == Order::None {
        return 0;
    }
    let mut dead = BTreeSet::new();
    let mut count = 0;
    for event in history {
        match event.kind {
            Kind::Message(number, _) if !scenario.traffic.is_keyless(number) => {}
            Kind::Message(number, Step::Stored(State::Dead)) => dead.extend([number]),
            Kind::Message(number, Step::Replayed | Step::AutoReplayed | Step::RowRemoved) => {
                dead.remove(&number);
            }
            Kind::Message(number, Step::Applied) if dead.first().is_some_and(|first| *first < number) => {
                count += 1
            }
            _ => {}
        }
    }
    count
}
