//! The state of a run at one point of its history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_inbox::dead_letters::State;

use super::{DATABASE_FAULTS, DEADLINE, RECOVERY_TIME};
use crate::history::{CallEnd, Event, Exit, Health, Kind, Step};
use crate::scenario::Scenario;
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Blocking, Order, Settings};

pub(crate) struct View<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) now: Duration,
    pub(crate) messages: Vec<MessageView>,
    /// The messages that are published and not applied.
    pub(crate) pending: BTreeSet<usize>,
    /// Each key's messages that are not applied, whether or not they are published.
    unapplied: Vec<BTreeSet<usize>>,
    /// The messages that have a dead letter in the database.
    pub(crate) dead_rows: BTreeSet<usize>,
    /// The messages that have a row in any other state.
    pub(crate) unfinished_rows: BTreeSet<usize>,
    pub(crate) instances: Vec<InstanceView>,
    faults: Vec<FaultView>,
    /// When messages were applied.
    pub(crate) applied_at: Vec<Duration>,
    /// The commits of messages that needed the dependency.
    pub(crate) successes: Steps,
}

#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) at: Duration,
    pub(crate) instance: Option<usize>,
    pub(crate) number: usize,
    pub(crate) step: Step,
}

/// Steps in the order of time, and an index of the distinct ones. A message can have thousands of steps, but few distinct ones.
#[derive(Clone, Default)]
pub(crate) struct Steps(pub(crate) Vec<Entry>, Vec<Occurrences>);

#[derive(Clone)]
struct Occurrences {
    step: Step,
    count: usize,
    last_index: usize,
}

#[derive(Clone, Default)]
pub(crate) struct MessageView {
    pub(crate) steps: Steps,
    pub(crate) is_applied: bool,
    /// When a call last ended after its deadline, as in a frozen instance. That call has failed, whatever it returned.
    pub(crate) missed_deadline_at: Option<Duration>,
    /// Whether it was dead-lettered after its last replay.
    pub(crate) is_dead: bool,
    pub(crate) row: Option<State>,
    /// Whether its row waits for traffic.
    pub(crate) is_provisional: bool,
    /// How many of its dead letters did.
    pub(crate) provisional_dead_letters: usize,
    /// Its consecutive crashes that the consumer must have counted.
    pub(crate) crashes: usize,
    /// Whether a start was counted after its last call ended.
    has_counted_start: bool,
    /// Where and when it had the last start that the crash limit permits.
    pub(crate) last_start: Option<(usize, Duration)>,
}

pub(crate) struct InstanceView {
    pub(crate) number: usize,
    pub(crate) settings: Settings,
    pub(crate) launched_at: Duration,
    started_at: Option<Duration>,
    pub(crate) steps: Steps,
    /// `None` until it has started.
    pub(crate) health: Option<Health>,
    pub(crate) not_ready_since: BTreeMap<&'static str, Duration>,
    /// When each part was last reported, before the current health.
    not_ready_until: BTreeMap<&'static str, Duration>,
    pub(crate) stopping_at: Option<Duration>,
    pub(crate) exit: Option<(Duration, Exit)>,
    /// The messages of its unsettled deliveries, and of its calls in flight.
    pub(crate) deliveries: Vec<usize>,
    pub(crate) calls: Vec<usize>,
}

pub(crate) struct FaultView {
    fault: Fault,
    pub(crate) instance: Option<usize>,
    pub(crate) began: Duration,
    pub(crate) ended: Option<Duration>,
}

impl Steps {
    fn push(&mut self, entry: Entry) {
        let last_index = self.0.len();
        self.0.push(entry);
        match self.1.iter_mut().find(|it| it.step == entry.step) {
            Some(it) => (it.count, it.last_index) = (it.count + 1, last_index),
            None => self.1.push(Occurrences { step: entry.step, count: 1, last_index }),
        }
    }

    fn last_index(&self, select: impl Fn(Step) -> bool) -> Option<usize> {
        self.1.iter().filter(|it| select(it.step)).map(|it| it.last_index).max()
    }

    pub(crate) fn last(&self, select: impl Fn(Step) -> bool) -> Option<&Entry> {
        self.last_index(select).map(|index| &self.0[index])
    }

    pub(crate) fn has(&self, select: impl Fn(Step) -> bool) -> bool {
        self.last(select).is_some()
    }

    pub(crate) fn count(&self, select: impl Fn(Step) -> bool) -> usize {
        self.1.iter().filter(|it| select(it.step)).map(|it| it.count).sum()
    }

    /// The steps after the last selected one, or else all.
    pub(crate) fn after(&self, select: impl Fn(Step) -> bool) -> &[Entry] {
        &self.0[self.last_index(select).map_or(0, |index| index + 1)..]
    }

    pub(crate) fn since(&self, at: Duration) -> &[Entry] {
        &self.0[self.0.partition_point(|entry| entry.at < at)..]
    }
}

impl MessageView {
    /// The number of the latest attempt that it spent, and when.
    pub(crate) fn last_attempt(&self) -> Option<(u32, Duration)> {
        match *self.steps.last(|step| matches!(step, Step::AttemptSpent(_)))? {
            Entry { step: Step::AttemptSpent(count), at, .. } => Some((count, at)),
            _ => None,
        }
    }

    /// Whether this step has followed the last storing of its row.
    pub(crate) fn has_since_stored(&self, step: Step) -> bool {
        self.steps.after(|step| matches!(step, Step::Stored(_))).iter().any(|it| it.step == step)
    }

    /// The latest grant of its lease.
    pub(crate) fn last_grant(&self) -> Option<&Entry> {
        self.steps.last(|step| matches!(step, Step::LeaseAcquired { .. }))
    }

    pub(crate) fn published_at(&self) -> Duration {
        self.steps.0.first().map_or(Duration::MAX, |first| first.at)
    }
}

impl InstanceView {
    pub(crate) fn reported_since(&self, part: &str, at: Duration) -> bool {
        self.not_ready_since.contains_key(part) && self.exit.as_ref().is_none_or(|(exited, _)| *exited >= at)
            || self.not_ready_until.get(part) >= Some(&at)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.is_paused)
    }
}

impl<'a> View<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        let mut unapplied = vec![BTreeSet::new(); scenario.traffic.keys];
        for (number, message) in scenario.traffic.messages.iter().enumerate() {
            if let Some(key) = message.key {
                unapplied[key].insert(number);
            }
        }
        Self {
            scenario,
            now: Duration::ZERO,
            messages: vec![MessageView::default(); scenario.traffic.messages.len()],
            pending: BTreeSet::new(),
            unapplied,
            dead_rows: BTreeSet::new(),
            unfinished_rows: BTreeSet::new(),
            instances: Vec::new(),
            faults: Vec::new(),
            applied_at: Vec::new(),
            successes: Steps::default(),
        }
    }

    pub(crate) const fn ago(&self, duration: Duration) -> Duration {
        self.now.saturating_sub(duration)
    }

    pub(crate) fn key(&self, number: usize) -> Option<usize> {
        self.scenario.traffic.messages[number].key
    }

    /// Which failures of this message block its key on an instance.
    pub(crate) fn blocking(&self, instance: &InstanceView, number: usize) -> Blocking {
        let Settings { order, blocking, .. } = instance.settings;
        let is_keyless = self.scenario.traffic.is_keyless(number);
        if is_keyless && order == Order::KeysAndKeylessRetries { Blocking::Retries } else { blocking }
    }

    /// Whether it was left to another deployment, and no instance has certainly had its route all the time. It then blocks no key.
    pub(crate) fn may_be_set_aside(&self, number: usize) -> bool {
        let message = &self.messages[number];
        let since = message.published_at().saturating_sub(RECOVERY_TIME);
        let is_left = self.scenario.settings.ignores_others
            && self.scenario.traffic.is_of_new_type(number)
            && message.steps.has(|step| step == Step::DecodingFailed);
        let keeps_route = |it: &InstanceView| {
            it.settings.has_route
                && it.started_at.is_some_and(|at| at < since)
                && !self.had_on(it.number, &DATABASE_FAULTS, since)
        };
        is_left && !self.running().any(keeps_route)
    }

    /// The earlier messages of its key that are not applied.
    pub(crate) fn predecessors(&self, number: usize) -> impl Iterator<Item = usize> {
        self.key(number).into_iter().flat_map(move |key| self.unapplied[key].range(..number).copied())
    }

    /// The faults of these kinds that were active at that time or later.
    pub(crate) fn faults_since(&self, kinds: &[Fault], at: Duration) -> impl Iterator<Item = &FaultView> {
        self.faults
            .iter()
            .filter(move |it| it.ended.is_none_or(|ended| ended >= at) && kinds.contains(&it.fault))
    }

    pub(crate) fn had(&self, kinds: &[Fault], since: Duration) -> bool {
        self.faults_since(kinds, since).next().is_some()
    }

    /// Like [`had`](Self::had), without the faults of other instances.
    pub(crate) fn had_on(&self, instance: usize, kinds: &[Fault], since: Duration) -> bool {
        self.faults_since(kinds, since).any(|fault| fault.instance.is_none_or(|it| it == instance))
    }

    /// The instances that existed at that time or later.
    pub(crate) fn instances_since(&self, at: Duration) -> impl Iterator<Item = &InstanceView> {
        self.instances.iter().filter(move |it| it.exit.as_ref().is_none_or(|(exited, _)| *exited >= at))
    }

    /// The instances that have started, and are neither stopping nor frozen.
    pub(crate) fn running(&self) -> impl Iterator<Item = &InstanceView> {
        let is_running =
            |it: &&InstanceView| it.exit.is_none() && it.health.is_some() && it.stopping_at.is_none();
        self.instances
            .iter()
            .filter(is_running)
            .filter(|it| !self.had_on(it.number, &[Fault::Freeze], self.now))
    }

    pub(super) fn record(&mut self, event: &Event) {
        let Event { at, instance, .. } = *event;
        match (&event.kind, instance.and_then(|number| self.instances.get_mut(number))) {
            (&Kind::Message(number, step), _) => self.record_step(Entry { at, instance, number, step }),
            (&Kind::FaultBegan(fault), _) => {
                self.faults.push(FaultView { fault, instance, began: at, ended: None })
            }
            (Kind::FaultEnded(fault), _) => {
                if let Some(active) = self.faults.iter_mut().rfind(|it| it.fault == *fault) {
                    active.ended = Some(at);
                }
            }
            (&Kind::Launched(settings), _) => self.instances.push(InstanceView {
                number: self.instances.len(),
                settings,
                launched_at: at,
                started_at: None,
                steps: Steps::default(),
                health: None,
                not_ready_since: BTreeMap::new(),
                not_ready_until: BTreeMap::new(),
                stopping_at: None,
                exit: None,
                deliveries: Vec::new(),
                calls: Vec::new(),
            }),
            (Kind::Health(health), Some(instance)) => {
                instance.not_ready_until.extend(instance.not_ready_since.keys().map(|part| (*part, at)));
                let since = |part| instance.not_ready_since.get(part).copied().unwrap_or(at);
                instance.not_ready_since = health.not_ready.iter().map(|part| (*part, since(part))).collect();
                instance.started_at.get_or_insert(at);
                instance.health = Some(health.clone());
            }
            (Kind::Stopping, Some(instance)) => instance.stopping_at = Some(at),
            (Kind::Exited(exit), Some(instance)) => instance.exit = Some((at, exit.clone())),
            _ => {}
        }
    }

    fn count_crashes(&mut self, Entry { number, step, instance, .. }: Entry) {
        if step == Step::StartsChanged(3) {
            self.messages[number].last_start = instance.map(|it| (it, self.now));
        }
        let MessageView { crashes, has_counted_start, .. } = self.messages[number];
        let (crashes, has_counted_start) = match step {
            // A graceful shutdown may reset the counter of a message in flight. Other resets, such as a prune, excuse nothing.
            Step::StartsChanged(0) if instance.is_some_and(|it| self.instances[it].stopping_at.is_some()) => {
                (0, false)
            }
            Step::StartsChanged(1..) => (crashes, true),
            Step::CallEnded(CallEnd::Crashed) => {
                // A message runs even if the request that counts its start is lost.
                let is_uncounted =
                    !has_counted_start && self.had(&[Fault::LossyDatabase], self.ago(RECOVERY_TIME));
                (crashes + usize::from(!is_uncounted), false)
            }
            Step::CallEnded(_) | Step::AttemptSpent(_) => (0, false),
            _ => return,
        };
        let message = &mut self.messages[number];
        (message.crashes, message.has_counted_start) = (crashes, has_counted_start);
    }

    fn record_step(&mut self, entry: Entry) {
        let Entry { number, step, .. } = entry;
        self.count_crashes(entry);
        // The counter changes between steps that other rules expect to be adjacent.
        if matches!(step, Step::StartsChanged(_)) {
            return;
        }
        let (key, message) = (self.key(number), &mut self.messages[number]);
        message.steps.push(entry);
        message.is_dead |= step.is_dead_letter();
        message.is_provisional &= !matches!(
            step,
            Step::Stored(_)
                | Step::RowRemoved
                | Step::Replayed
                | Step::AutoReplayed
                | Step::Kept
                | Step::Called(_)
        );
        match step {
            Step::Provisional => {
                message.is_provisional = true;
                message.provisional_dead_letters += usize::from(message.row == Some(State::Dead));
            }
            Step::CallEnded(_) => {
                let is_its_call =
                    |it: &&Entry| matches!(it.step, Step::Called(_)) && it.instance == entry.instance;
                let call = message.steps.0.iter().rfind(is_its_call);
                if call.is_some_and(|call| call.at + DEADLINE <= entry.at) {
                    message.missed_deadline_at = Some(entry.at);
                }
            }
            Step::AutoReplayed => {
                let has_run =
                    message.steps.last(Step::is_failure).is_some_and(|it| it.step != Step::DecodingFailed);
                message.is_dead = false;
                message.row = Some(if has_run { State::Retrying } else { State::Waiting });
            }
            Step::Published if !message.is_applied => self.pending.extend([number]),
            Step::Stored(state) => message.row = Some(state),
            Step::RowRemoved => message.row = None,
            Step::Replayed => (message.is_dead, message.row) = (false, message.row.and(Some(State::Waiting))),
            Step::Applied => {
                message.is_applied = true;
                self.applied_at.push(entry.at);
                if !self.scenario.traffic.is_ignored(number) {
                    self.successes.push(entry);
                }
                self.pending.remove(&number);
                if let Some(key) = key {
                    self.unapplied[key].remove(&number);
                }
            }
            _ => {}
        }
        if message.row == Some(State::Dead) {
            self.dead_rows.insert(number);
        } else {
            self.dead_rows.remove(&number);
        }
        if message.row.is_some_and(|state| state != State::Dead) {
            self.unfinished_rows.insert(number);
        } else {
            self.unfinished_rows.remove(&number);
        }
        let Some(instance) = entry.instance.map(|it| &mut self.instances[it]) else { return };
        instance.steps.push(entry);
        match step {
            Step::Delivered { .. } => instance.deliveries.push(number),
            Step::Acknowledged(_) | Step::Returned => remove_one(&mut instance.deliveries, number),
            Step::Called(_) => instance.calls.push(number),
            Step::CallEnded(_) => remove_one(&mut instance.calls, number),
            _ => {}
        }
    }
}

fn remove_one(numbers: &mut Vec<usize>, number: usize) {
    if let Some(index) = numbers.iter().position(|it| *it == number) {
        numbers.remove(index);
    }
}
