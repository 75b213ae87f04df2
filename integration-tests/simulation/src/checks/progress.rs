//! No message that could run waits for longer than the recovery time while the instances are idle.
//!
//! Only idle time counts, so the rule needs no allowance for backlogs, slow handlers or the rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_inbox::dead_letters::State;
use aftercommit_memory::driver::QueueKind;

use super::attempts::delay_after;
use super::view::{InstanceView, View};
use super::{LEASE, RECOVERY_TIME, RETRY_DELAYS, Rule, TICK, Violation};
use crate::history::{CallEnd, Event, Kind, Step};
use crate::scenario::faults::{Fault, SESSION_TIMEOUT};
use crate::scenario::settings::{Blocking, Mode};
use crate::scenario::traffic::NAMED_DELAY;

/// PostgreSQL then ends a frozen instance's transactions.
const IDLE_IN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Progress {
    /// The messages that have a reason to wait, and until when.
    due: BTreeMap<usize, Duration>,
    /// How long each message that could run has waited.
    waited: BTreeMap<usize, Duration>,
    /// Whether an instance worked since the last tick.
    has_worked: bool,
    /// Until when a lane of a verified consumer may wait for a late commit.
    awaits_commit_until: Duration,
}

impl Progress {
    pub(super) fn record(&mut self, view: &View<'_>, event: &Event) {
        let Some(instance) = event.instance.and_then(|number| view.instances.get(number)) else { return };
        match event.kind {
            Kind::Message(number, step) => {
                self.has_worked |= matches!(
                    step,
                    Step::Called(_)
                        | Step::CallEnded(_)
                        | Step::Acknowledged(_)
                        | Step::Stored(_)
                        | Step::StartsChanged(1..)
                        | Step::RowRemoved
                        | Step::WriteFailed
                );
                if step == Step::CallEnded(CallEnd::Interrupted) && instance.settings.is_verified() {
                    self.awaits_commit_until = view.now + LEASE;
                }
                if let Some(delay) = delay_from(view, number, step) {
                    self.delay(view, number, delay);
                }
            }
            // It may hold the claim or the lease of any message that it has.
            Kind::FaultBegan(Fault::Freeze) | Kind::Exited(_) => {
                let delay =
                    if matches!(event.kind, Kind::Exited(_)) { LEASE } else { IDLE_IN_TRANSACTION_TIMEOUT };
                let stored = view.pending.iter().filter(|number| view.messages[**number].row.is_some());
                instance
                    .deliveries
                    .iter()
                    .chain(&instance.calls)
                    .chain(stored)
                    .for_each(|number| self.delay(view, *number, delay));
            }
            _ => {}
        }
    }

    fn delay(&mut self, view: &View<'_>, number: usize, delay: Duration) {
        let due = self.due.entry(number).or_default();
        *due = (view.now + delay).max(*due);
    }

    pub(super) fn tick(&mut self, view: &View<'_>) -> Vec<Violation> {
        let is_busy = std::mem::take(&mut self.has_worked)
            || view.now < self.awaits_commit_until
            || view.running().any(|instance| !instance.calls.is_empty());
        if view.pending.is_empty() || !can_work(view) {
            self.waited.clear();
            return Vec::new();
        }
        self.due.retain(|_, due| *due > view.ago(TICK));
        let added = if is_busy { Duration::ZERO } else { TICK };
        let waited =
            |number| (number, self.waited.get(&number).map_or(Duration::ZERO, |waited| *waited + added));
        self.waited = self.runnable(view).map(waited).collect();
        let late = self.waited.iter().filter(|(_, waited)| !is_busy && **waited == RECOVERY_TIME + TICK);
        let description =
            || format!("it could run, but the instances were idle for more than {RECOVERY_TIME:?}");
        late.map(|(number, _)| Rule::Progress.violated(description()).involving(*number)).collect()
    }

    /// Returns at most one message of each key.
    fn runnable(&self, view: &View<'_>) -> impl Iterator<Item = usize> {
        // A stored key keeps the due time that an earlier deployment gave it.
        let instances = || view.instances_since(view.ago(RETRY_DELAYS[2]));
        let blocking = instances().map(|it| it.settings.blocking).max();
        let blocks_key = |number: &&usize| {
            // A message that waits for a claim or a lease keeps its place under any policy.
            blocking > Some(Blocking::Nothing) || self.due[*number] <= view.now + IDLE_IN_TRANSACTION_TIMEOUT
        };
        let mut keys =
            BTreeSet::from_iter(self.due.keys().filter(blocks_key).filter_map(|number| view.key(*number)));
        if blocking == Some(Blocking::DeadLetters) {
            let blocks =
                |number: &&usize| instances().any(|it| view.blocking(it, **number) == Blocking::DeadLetters);
            keys.extend(view.dead_rows.iter().filter(blocks).filter_map(|number| view.key(*number)));
        }
        // A provisional dead letter blocks as a retry does, even if it may not run again by itself. `AutoReplays` checks the reason.
        let needs_operator = |number: &&usize| {
            let message = &view.messages[**number];
            message.has_since_stored(Step::Provisional) && message.has_since_stored(Step::Kept)
        };
        keys.extend(view.dead_rows.iter().filter(needs_operator).filter_map(|number| view.key(*number)));
        view.pending.iter().copied().filter(move |number| {
            let is_early =
                || view.scenario.settings.is_sequenced && view.predecessors(*number).next().is_some();
            let key = view.key(*number);
            let must_wait = key.is_some_and(|key| keys.contains(&key))
                || view.messages[*number].is_dead
                || self.due.contains_key(number)
                || is_early();
            !must_wait && key.is_none_or(|key| keys.insert(key))
        })
    }
}

/// How long a message may wait after this step.
fn delay_from(view: &View<'_>, number: usize, step: Step) -> Option<Duration> {
    let message = &view.messages[number];
    let delay = match step {
        Step::CallEnded(CallEnd::NamedDelay) => return Some(NAMED_DELAY),
        _ if step.is_failure() => return Some(RETRY_DELAYS[0]),
        Step::LeaseAcquired { .. } => return (!message.is_applied).then_some(LEASE),
        Step::AttemptSpent(count) => delay_after(message, count)?,
        Step::Copied(QueueKind::RetryTier(delay)) => delay,
        // A fault can delay the row, and the retry with it. A named delay also follows a failure that spent no attempt.
        Step::Stored(State::Retrying) => {
            delay_after(message, message.last_attempt().map_or(1, |(count, _)| count))?
        }
        _ => return None,
    };
    Some(delay)
}

fn can_work(view: &View<'_>) -> bool {
    const OUTAGES: [Fault; 6] = [
        Fault::BrokerOutage,
        Fault::DatabaseOutage,
        Fault::LossyDatabase,
        Fault::DependencyOutage,
        Fault::ReportedOutage,
        Fault::Pause,
    ];
    let since = view.ago(TICK);
    !view.had(&OUTAGES, since)
        && view.faults_since(&[Fault::Freeze], since).all(|freeze| freeze.began + SESSION_TIMEOUT <= view.now)
        && view.running().any(|instance| !view.had_on(instance.number, &[Fault::Disconnect], since))
        && !waits_for_frozen_claims(view)
        // A stopping instance keeps its partitions, and one with a full prefetch receives nothing from them.
        && view.instances_since(since).all(|instance| instance.stopping_at.is_none() && !instance.reported_since("prefetch", since))
}

/// A single lane waits for a frozen instance's claims, to keep the order of the source. The completion of a lease also waits in its
/// lane, because its call must not be repeated.
fn waits_for_frozen_claims(view: &View<'_>) -> bool {
    let is_completing = |instance: &InstanceView| {
        let has_finished_call = |number: &usize| {
            let call = view.messages[*number].steps.last(|step| matches!(step, Step::CallEnded(_)));
            call.is_some_and(|it| {
                it.step == Step::CallEnded(CallEnd::Succeeded) && it.instance == Some(instance.number)
            })
        };
        instance.settings.mode == Mode::Leased && view.pending.iter().any(has_finished_call)
    };
    let mut freezes = view.faults_since(&[Fault::Freeze], view.ago(TICK));
    freezes.any(|freeze| freeze.began + IDLE_IN_TRANSACTION_TIMEOUT > view.now)
        && view.running().any(|it| it.settings.lanes == Some(1) || is_completing(it))
}
