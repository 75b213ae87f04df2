//! Acknowledges, releases, retries and dead-letters deliveries.
//!
//! This runs outside the lanes, so that no database connection waits for the broker.

pub(crate) mod action;
pub(crate) mod dead_lettered;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{Detail, Diagnostics, backoff, chain, inert, trace};
use aftercommit_core::{
    Broker, Delivery, Destination, FailureClass, MessageId, Outgoing, PublishError, Publisher, Receipt,
    Redelivery, SettleError, Settled, Signal, Subscription,
};
use futures_util::future::{BoxFuture, join_all, poll_immediate};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::action::Action;
use self::dead_lettered::OnDeadLetter;
use crate::batch_members::acknowledgements::Acknowledgements;
use crate::dispatch::Dispatch;
use crate::environment;
use crate::evidence::{Evidence, EvidenceKind, settle};
use crate::health::gate::{Gate, Paused};
use crate::metrics::Metrics;
use crate::metrics::outcome::Outcome;

/// How long [`Settler::submit_soon`] collects settlements.
const LINGER: Duration = Duration::from_millis(8);

/// The parts of the health check that are down while the broker refuses a copy.
pub(crate) const COPY_PARTS: [&str; 2] = ["dead letters", "tiers"];

/// Resets a message's counters.
pub(crate) type ResetAttempts = Arc<dyn Fn(MessageId) -> BoxFuture<'static, ()> + Send + Sync>;

pub(crate) struct Dependencies {
    pub(crate) broker: Arc<dyn Broker>,
    /// `None` if failures are stored in the database.
    pub(crate) publisher: Option<Box<dyn Publisher>>,
    pub(crate) subscription: Subscription,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stop: CancellationToken,
    pub(crate) reset_attempts: ResetAttempts,
    pub(crate) acknowledgements: Acknowledgements,
    /// The longest redelivery delay that the source supports.
    pub(crate) max_delay: Duration,
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) on_dead_letter: Option<OnDeadLetter>,
}

/// Settles batches of deliveries in background tasks.
pub(crate) struct Settler {
    deps: Dependencies,
    dead_letter: Destination,
    tasks: TaskTracker,
    /// The dead letters in flight. Closed from the start, so that waiting ends whenever there are none.
    dead_lettering: TaskTracker,
    dead_letter_gate: Gate,
    tier_gate: Gate,
    lingering: Mutex<Vec<(Delivery, Action)>>,
}

impl Settler {
    pub(crate) fn new(deps: Dependencies) -> Self {
        let dead_letter = deps.broker.dead_letter(&deps.subscription);
        let [dead_letter_gate, tier_gate] = COPY_PARTS.map(Gate::new);
        let tasks = TaskTracker::new();
        let lingering = Mutex::default();
        let dead_lettering = TaskTracker::new();
        dead_lettering.close();
        Self { deps, dead_letter, tasks, dead_lettering, dead_letter_gate, tier_gate, lingering }
    }

    /// Returns the health signals that are down while a dead letter, or a copy for a retry tier, cannot be published.
    pub(crate) fn signals(&self) -> [Signal; 2] {
        [self.dead_letter_gate.signal(), self.tier_gate.signal()]
    }

    /// Settles a batch. Returns at once.
    pub(crate) fn submit(self: &Arc<Self>, actions: Vec<(Delivery, Action)>) {
        let mut direct = Vec::with_capacity(actions.len());
        for (delivery, action) in actions {
            let settler = Arc::clone(self);
            match action {
                Action::DeadLetter { diagnostics, id, key_guard } => {
                    let in_flight = settler.dead_lettering.token();
                    environment::spawn_tracked(&self.tasks, async move {
                        settler.dead_letter(delivery, *diagnostics, id).await;
                        drop((key_guard, in_flight));
                    });
                }
                Action::MoveToTier { diagnostics, delay } => {
                    environment::spawn_tracked(&self.tasks, async move {
                        settler.move_to_tier(delivery, *diagnostics, delay).await
                    });
                }
                Action::Committed | Action::Duplicate | Action::Stored | Action::Release(_) => {
                    direct.push((delivery, action))
                }
            }
        }
        if !direct.is_empty() {
            let settler = Arc::clone(self);
            let has_stored = direct.iter().any(|(_, action)| matches!(action, Action::Stored));
            let in_flight = has_stored.then(|| settler.dead_lettering.token());
            environment::spawn_tracked(&self.tasks, async move {
                // Most settlements finish at once on some brokers, and joining costs more than they do.
                let mut pending = Vec::new();
                for (delivery, action) in direct {
                    let mut settling = Box::pin(settler.settle(delivery, action));
                    if poll_immediate(&mut settling).await.is_none() {
                        pending.push(settling);
                    }
                }
                join_all(pending).await;
                drop(in_flight);
            });
        }
    }

    /// Like [`submit`](Self::submit), together with whatever follows within [`LINGER`]. A burst of acknowledgements costs
    /// the client and the broker far less than single ones.
    pub(crate) fn submit_soon(self: &Arc<Self>, mut actions: Vec<(Delivery, Action)>) {
        let mut lingering = self.lingering.lock();
        if lingering.is_empty() {
            let settler = Arc::clone(self);
            environment::spawn_tracked(&self.tasks, async move {
                tokio::time::sleep(LINGER).await;
                let actions = std::mem::take(&mut *settler.lingering.lock());
                settler.submit(actions);
            });
        }
        lingering.append(&mut actions);
    }

    /// Waits until no dead letter is between its publish or commit and the acknowledgement of its original.
    ///
    /// Cancel safe.
    pub(crate) async fn dead_letters_finished(&self) {
        self.dead_lettering.wait().await;
    }

    /// Waits until everything submitted is settled.
    ///
    /// Cancel safe: the tasks continue.
    pub(crate) async fn finished(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn settle(&self, delivery: Delivery, action: Action) {
        let kind = match action {
            Action::Committed => EvidenceKind::Committed,
            Action::Duplicate => EvidenceKind::Duplicate,
            Action::Stored => EvidenceKind::Stored,
            Action::Release(when) => {
                let message = Arc::clone(&delivery.message);
                let released = delivery.release(when).await;
                if let (Ok(_), Redelivery::After(delay)) = (&released, when) {
                    self.deps.dispatch.lock().record_release(delay, &message, tokio::time::Instant::now());
                }
                return self.record(&released);
            }
            // `submit` handles these separately. An unsettled delivery would be redelivered.
            Action::DeadLetter { .. } | Action::MoveToTier { .. } => return,
        };
        self.acknowledge(delivery, kind).await;
    }

    /// Returns `None` if it failed.
    async fn acknowledge(&self, delivery: Delivery, kind: EvidenceKind) -> Option<Settled> {
        let evidence = Evidence::new(&delivery, kind);
        let member = self.deps.acknowledgements.id_of(&delivery);
        let settled = settle(delivery, evidence).await;
        self.record(&settled);
        if let (Some(member), Ok(Settled::Confirmed)) = (member, &settled) {
            // Boxed, so that the futures of all other deliveries stay small.
            Box::pin(self.deps.acknowledgements.record(member)).await;
        }
        settled.ok()
    }

    fn record(&self, settled: &Result<Settled, SettleError>) {
        self.deps.metrics.settled(settled);
        if let Err(error) = settled {
            // Not a failure of the message: it is redelivered, and the inbox deduplicates it.
            tracing::debug!(error = %inert(chain(error)), "failed to settle a delivery; the broker will redeliver it");
        }
    }

    async fn dead_letter(&self, delivery: Delivery, mut diagnostics: Diagnostics, id: Option<MessageId>) {
        let copy = |diagnostics: &Diagnostics, delivery: &Delivery| {
            Some(diagnostics.dead_letter(&delivery.message, self.dead_letter.clone()))
        };
        let Some((delivery, receipt)) =
            self.publish(delivery, &mut diagnostics, &self.dead_letter_gate, None, copy).await
        else {
            return;
        };
        self.report_dead_letter(&diagnostics, &receipt.destination);
        // Reset after the acknowledgement. A crash in between leaves the counters for the replay to reset. In the other
        // order, many originals would wait for the database, and could be redelivered and dead-lettered twice.
        let Some(settled) = self.acknowledge(delivery, EvidenceKind::Published(receipt)).await else {
            return;
        };
        // A crash loses a staged acknowledgement. Two messages that crash would then keep giving each other new starts.
        let keeps_starts = settled == Settled::Staged && diagnostics.class == FailureClass::Crash;
        if let Some(id) = id.filter(|_| !keeps_starts) {
            (self.deps.reset_attempts)(id).await;
        }
    }

    /// Counts a dead letter, and calls the application's callback.
    pub(crate) fn report_dead_letter(&self, diagnostics: &Diagnostics, destination: &Destination) {
        self.deps.metrics.dead_lettered(diagnostics.class);
        if let Some(on_dead_letter) = &self.deps.on_dead_letter {
            dead_lettered::notify(on_dead_letter, diagnostics, destination);
        }
    }

    async fn move_to_tier(&self, delivery: Delivery, mut diagnostics: Diagnostics, delay: Duration) {
        let Dependencies { broker, subscription, .. } = &self.deps;
        let copy = |diagnostics: &Diagnostics, delivery: &Delivery| {
            broker.again(subscription, diagnostics.mark(&delivery.message), delay)
        };
        if let Some((delivery, receipt)) =
            self.publish(delivery, &mut diagnostics, &self.tier_gate, Some(delay), copy).await
        {
            self.deps.metrics.outcome(Outcome::Retried);
            self.acknowledge(delivery, EvidenceKind::Published(receipt)).await;
        }
    }

    /// Publishes a copy, with backoff, until the broker confirms it. The original stays unacknowledged meanwhile, and
    /// blocks no other message. Returns `None` if it was released or lost.
    async fn publish(
        &self,
        delivery: Delivery,
        diagnostics: &mut Diagnostics,
        gate: &Gate,
        retry_delay: Option<Duration>,
        copy: impl Fn(&Diagnostics, &Delivery) -> Option<Outgoing> + Send,
    ) -> Option<(Delivery, Receipt)> {
        let mut step = 0;
        let mut stuck: Option<Paused> = None;
        loop {
            // The broker redelivers it after a reconnect, so this copy would be a duplicate.
            if delivery.is_lost() {
                self.record(&Err(SettleError::lost(
                    "the connection closed before the message's copy was confirmed",
                )));
                return None;
            }
            // `None` is not expected: startup found that the broker has this retry tier.
            let (Some(publisher), Some(outgoing)) = (&self.deps.publisher, copy(diagnostics, &delivery))
            else {
                break;
            };
            let to = outgoing.destination.clone();
            match trace::publish_copy(self.deps.broker.product(), &**publisher, outgoing).await {
                Ok(receipt) => return Some((delivery, receipt)),
                // Drop diagnostics so that the message itself fits.
                Err(PublishError::TooLarge { .. }) if diagnostics.detail != Detail::Bare => {
                    diagnostics.detail = diagnostics.detail.less();
                    continue;
                }
                Err(error) => {
                    // A message that arrived in chunks may never fit into a retry tier, but it can wait in the client.
                    if let (PublishError::TooLarge { .. }, Some(delay)) = (&error, retry_delay) {
                        self.deps.metrics.outcome(Outcome::Retried);
                        let when = Redelivery::After(delay.min(self.deps.max_delay));
                        self.settle(delivery, Action::Release(when)).await;
                        return None;
                    }
                    let reason = chain(&error);
                    tracing::error!(place = %inert(&to), error = %inert(&reason), "failed to publish a dead letter or retry; the original stays unacknowledged");
                    self.deps.metrics.copy_failed.increment(1);
                    stuck.get_or_insert_with(|| gate.pause(&reason));
                }
            }
            let initial = Duration::from_millis(200);
            let max = Duration::from_secs(30);
            let wait = tokio::time::sleep(backoff::delay(step, initial, max));
            step += 1;
            if self.deps.stop.run_until_cancelled(wait).await.is_none() {
                break;
            }
        }
        self.settle(delivery, Action::Release(Redelivery::Now)).await;
        None
    }
}
