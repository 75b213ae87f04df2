//! A run's clock, random numbers and history.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::SeedableRng as _;
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::history::{Event, Kind, Step};
use crate::scenario::Random;
use crate::scenario::faults::Fault;

/// The wall time at the start of every run, since the Unix epoch.
const START: Duration = Duration::from_secs(1_700_000_000);

thread_local! {
    /// The instance whose task is being polled.
    pub(super) static RUNNING: Cell<Option<usize>> = const { Cell::new(None) };
}

pub(super) struct Recorder {
    began: Instant,
    random: Mutex<Random>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    applied: BTreeSet<usize>,
    active: Vec<Fault>,
    reused_id: Option<usize>,
    /// The instances that leave the new type to other deployments.
    leaving: BTreeSet<usize>,
}

impl Recorder {
    pub(super) fn new(seed: u64) -> Self {
        // Inverted, so that the run does not repeat the numbers that chose its scenario.
        Self {
            began: Instant::now(),
            random: Mutex::new(Random::seed_from_u64(!seed)),
            state: Mutex::default(),
        }
    }

    pub(super) fn now_utc(&self) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + START + self.began.elapsed()
    }

    pub(super) async fn sleep_until(&self, at: Duration) {
        tokio::time::sleep_until(self.began + at).await;
    }

    pub(super) fn random(&self) -> MutexGuard<'_, Random> {
        self.random.lock()
    }

    pub(super) fn record(&self, instance: Option<usize>, kind: Kind) {
        let mut state = self.state.lock();
        let kind = match kind {
            Kind::Message(number, step) if state.reused_id == Some(number) => Kind::ReusedId(number, step),
            other => other,
        };
        match kind {
            Kind::Launched(settings) if settings.leaves_new_type() => state.leaving.extend(instance),
            Kind::FaultBegan(fault) => state.active.push(fault),
            Kind::FaultEnded(fault) => state.active.retain(|active| *active != fault),
            Kind::Message(number, Step::Applied) => state.applied.extend([number]),
            _ => {}
        }
        state.events.push(Event { at: self.began.elapsed(), instance, kind });
    }

    /// Records a step that the running instance took.
    pub(super) fn step(&self, number: usize, step: Step) {
        self.record(RUNNING.get(), Kind::Message(number, step));
    }

    pub(super) fn is_active(&self, fault: Fault) -> bool {
        self.state.lock().active.contains(&fault)
    }

    pub(super) fn leaves_new_type(&self, instance: usize) -> bool {
        self.state.lock().leaving.contains(&instance)
    }

    pub(super) fn idle_for(&self) -> Duration {
        self.began.elapsed() - self.state.lock().events.last().map_or(Duration::ZERO, |event| event.at)
    }

    /// Counts the copies that the instances have published.
    pub(super) fn copies(&self) -> usize {
        let is_copy = |event: &&Event| matches!(event.kind, Kind::Message(_, Step::Copied(_)));
        self.state.lock().events.iter().filter(is_copy).count()
    }

    pub(super) fn is_applied(&self, number: usize) -> bool {
        self.state.lock().applied.contains(&number)
    }

    /// Returns the last applied message, unless that was longer ago. All further steps with its id belong to another event.
    pub(super) fn reuse_last_id(&self, within: Duration) -> Option<usize> {
        let since = self.began.elapsed().saturating_sub(within);
        let mut state = self.state.lock();
        let number = state.events.iter().rev().take_while(|event| event.at >= since).find_map(|event| {
            match event.kind {
                Kind::Message(number, Step::Applied) => Some(number),
                _ => None,
            }
        });
        state.reused_id = number;
        number
    }

    pub(super) fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.state.lock().events)
    }
}
