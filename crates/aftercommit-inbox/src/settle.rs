//! Settling, and moving messages to a tier or to the dead letters, outside the lanes: no connection waits for a broker's answer.

pub(crate) mod parked;
pub(crate) mod waiting;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::dead_letter::Detail;
use aftercommit_core::{
    Broker, Delivery, Destination, Diagnostics, MessageId, Outgoing, PublishError, Publisher, Receipt,
    Redelivery, SettleError, Settled, Signal, Subscription, backoff, chain,
};
use futures_util::future::{BoxFuture, join_all, poll_immediate};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::parked::OnParked;
use self::waiting::Waiting;
use crate::dispatch::blocked::DeadLetterGuard;
use crate::evidence::{Evidence, settle};
use crate::health::gate::{Gate, Paused};
use crate::metrics::Metrics;
use crate::metrics::outcome::Outcome;

/// How long [`Settler::submit_soon`] collects settlements.
const LINGER: Duration = Duration::from_millis(8);

/// What the broker is told about a delivery.
#[derive(Debug)]
pub(crate) enum Action {
    /// Confirm: the transaction committed.
    Committed,
    /// Confirm: the inbox holds it.
    Duplicate,
    /// Hand it out again.
    Release(Redelivery),
    /// Copy it to the tier of this delay, then confirm it.
    MoveToTier { diagnostics: Box<Diagnostics>, delay: Duration },
    /// Copy it to the dead letters, then confirm it. A key that waits for that goes on when it has ended.
    DeadLetter {
        diagnostics: Box<Diagnostics>,
        id: Option<MessageId>,
        key_guard: Option<Arc<DeadLetterGuard>>,
    },
}

/// Forgets the counters of a message; made by the consumer, which knows the store.
pub(crate) type ResetAttempts = Arc<dyn Fn(MessageId) -> BoxFuture<'static, ()> + Send + Sync>;

/// Settles whole batches at once, each in a task of its own.
#[derive(Clone)]
pub(crate) struct Settler {
    shared: Arc<Shared>,
}

/// What a settler is made of.
pub(crate) struct Dependencies {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Box<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
    pub(crate) reset_attempts: ResetAttempts,
    pub(crate) waiting: Waiting,
    pub(crate) on_parked: Option<OnParked>,
}

struct Shared {
    dependencies: Dependencies,
    dead_letter: Destination,
    tasks: TaskTracker,
    /// The dead letters in flight. Closed from the start, so that waiting ends whenever there are none.
    dead_lettering: TaskTracker,
    dead_letter_gate: Gate,
    tier_gate: Gate,
    lingering: Mutex<Vec<(Delivery, Action)>>,
}

impl Settler {
    pub(crate) fn new(dependencies: Dependencies) -> Self {
        let dead_letter = dependencies.broker.dead_letter(&dependencies.subscription);
        let (dead_letter_gate, tier_gate) = (Gate::new("dead letters"), Gate::new("tiers"));
        let (tasks, lingering) = (TaskTracker::new(), Mutex::default());
        let dead_lettering = TaskTracker::new();
        dead_lettering.close();
        Self {
            shared: Arc::new(Shared {
                dependencies,
                dead_letter,
                tasks,
                dead_lettering,
                dead_letter_gate,
                tier_gate,
                lingering,
            }),
        }
    }

    /// Down while a message cannot be parked, or not be moved to its tier.
    pub(crate) fn signals(&self) -> [Signal; 2] {
        [self.shared.dead_letter_gate.signal(), self.shared.tier_gate.signal()]
    }

    /// Settles a batch. Returns at once.
    pub(crate) fn submit(&self, actions: Vec<(Delivery, Action)>) {
        let mut direct = Vec::with_capacity(actions.len());
        for (delivery, action) in actions {
            let shared = Arc::clone(&self.shared);
            match action {
                Action::DeadLetter { diagnostics, id, key_guard } => {
                    let in_flight = shared.dead_lettering.token();
                    self.shared.tasks.spawn(async move {
                        shared.dead_letter(delivery, *diagnostics, id).await;
                        drop((key_guard, in_flight));
                    });
                }
                Action::MoveToTier { diagnostics, delay } => {
                    self.shared
                        .tasks
                        .spawn(async move { shared.move_to_tier(delivery, *diagnostics, delay).await });
                }
                Action::Committed | Action::Duplicate | Action::Release(_) => direct.push((delivery, action)),
            }
        }
        if !direct.is_empty() {
            let shared = Arc::clone(&self.shared);
            self.shared.tasks.spawn(async move {
                // Most settlements finish at once on some brokers, and joining costs more than they do.
                let mut pending = Vec::new();
                for (delivery, action) in direct {
                    let mut settling = Box::pin(shared.settle(delivery, action));
                    if poll_immediate(&mut settling).await.is_none() {
                        pending.push(settling);
                    }
                }
                join_all(pending).await;
            });
        }
    }

    /// Like [`submit`](Self::submit), together with whatever follows within [`LINGER`]. A burst of acknowledgements costs
    /// the client and the broker far less than single ones.
    pub(crate) fn submit_soon(&self, mut actions: Vec<(Delivery, Action)>) {
        let mut lingering = self.shared.lingering();
        if lingering.is_empty() {
            let settler = self.clone();
            self.shared.tasks.spawn(async move {
                tokio::time::sleep(LINGER).await;
                let actions = std::mem::take(&mut *settler.shared.lingering());
                settler.submit(actions);
            });
        }
        lingering.append(&mut actions);
    }

    /// Waits until no dead letter is between its publish and the acknowledgement of its original.
    ///
    /// Cancel safe.
    pub(crate) async fn dead_letters_finished(&self) {
        self.shared.dead_lettering.wait().await;
    }

    /// Waits until everything submitted is settled.
    ///
    /// Cancel safe: the tasks go on.
    pub(crate) async fn finished(&self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    fn lingering(&self) -> MutexGuard<'_, Vec<(Delivery, Action)>> {
        self.lingering.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn settle(&self, delivery: Delivery, action: Action) {
        let settled = match action {
            Action::Committed => {
                let evidence = Evidence::committed(&delivery);
                settle(delivery, evidence).await
            }
            Action::Duplicate => {
                let evidence = Evidence::duplicate(&delivery);
                settle(delivery, evidence).await
            }
            Action::Release(when) => {
                let released = delivery.give_back(when).await;
                if let (Ok(_), Redelivery::After(delay)) = (&released, when) {
                    self.dependencies.waiting.released(delay);
                }
                released
            }
            // Moved elsewhere; unsettled here means that it comes again.
            Action::DeadLetter { .. } | Action::MoveToTier { .. } => return,
        };
        self.record(&settled);
    }

    fn record(&self, settled: &Result<Settled, SettleError>) {
        self.dependencies.metrics.settled(settled);
        if let Err(error) = settled {
            // Not a failure of the message: it comes again and the inbox knows it.
            tracing::debug!(error = %chain(error), "not settled; the broker hands it out again");
        }
    }

    async fn dead_letter(&self, delivery: Delivery, mut diagnostics: Diagnostics, id: Option<MessageId>) {
        let letter = |diagnostics: &Diagnostics, delivery: &Delivery| {
            Some(diagnostics.park(&delivery.message, self.dead_letter.clone()))
        };
        let Some((delivery, receipt)) =
            self.publish(delivery, &mut diagnostics, &self.dead_letter_gate, letter).await
        else {
            return;
        };
        self.dependencies.metrics.parked(diagnostics.class);
        if let Some(on_parked) = &self.dependencies.on_parked {
            parked::notify(on_parked, &diagnostics, &receipt.destination);
        }
        // After a crash before this a replay has no attempts left, unless it forgets them itself. Before the original goes would be
        // worse: many of them would wait for the database, and come again with a second letter.
        if self.ack_original(delivery, receipt).await
            && let Some(id) = id
        {
            (self.dependencies.reset_attempts)(id).await;
        }
    }

    async fn move_to_tier(&self, delivery: Delivery, mut diagnostics: Diagnostics, delay: Duration) {
        let Dependencies { broker, subscription, .. } = &self.dependencies;
        let copy = |diagnostics: &Diagnostics, delivery: &Delivery| {
            broker.again(subscription, diagnostics.mark(&delivery.message), delay)
        };
        if let Some((delivery, receipt)) =
            self.publish(delivery, &mut diagnostics, &self.tier_gate, copy).await
        {
            self.dependencies.metrics.outcome(Outcome::Retried);
            self.ack_original(delivery, receipt).await;
        }
    }

    /// Publishes a copy until it is confirmed. A message whose copy is not stays with the broker; others are not held up.
    /// `None`: it was given back, or is no longer ours.
    async fn publish(
        &self,
        delivery: Delivery,
        diagnostics: &mut Diagnostics,
        gate: &Gate,
        copy: impl Fn(&Diagnostics, &Delivery) -> Option<Outgoing> + Send,
    ) -> Option<(Delivery, Receipt)> {
        let mut step = 0;
        let mut stuck: Option<Paused> = None;
        loop {
            // After a reconnect the broker hands it out anew; this copy would only pile up.
            if delivery.is_lost() {
                self.record(&Err(SettleError::lost("the connection ended before its copy was kept")));
                return None;
            }
            // There was a place for it when the consumer started.
            let Some(outgoing) = copy(diagnostics, &delivery) else { break };
            let to = outgoing.destination.clone();
            match self.dependencies.publisher.publish(outgoing).await {
                Ok(receipt) => return Some((delivery, receipt)),
                // The message matters more than what we say of it.
                Err(PublishError::TooLarge { .. }) if diagnostics.detail != Detail::Bare => {
                    diagnostics.detail = diagnostics.detail.less();
                    continue;
                }
                Err(error) => {
                    let reason = self.publish_failed(&to, &error);
                    stuck.get_or_insert_with(|| gate.pause(&reason));
                }
            }
            let (initial, max) = (Duration::from_millis(200), Duration::from_secs(30));
            let wait = tokio::time::sleep(backoff::delay(step, initial, max));
            step += 1;
            if self.dependencies.stop.run_until_cancelled(wait).await.is_none() {
                break;
            }
        }
        let released = delivery.give_back(Redelivery::Now).await;
        self.record(&released);
        None
    }

    /// Confirms a message whose copy is kept elsewhere.
    async fn ack_original(&self, delivery: Delivery, receipt: Receipt) -> bool {
        let evidence = Evidence::parked(&delivery, receipt);
        let settled = settle(delivery, evidence).await;
        self.record(&settled);
        settled.is_ok()
    }

    fn publish_failed(&self, to: &Destination, error: &PublishError) -> String {
        let reason = chain(error);
        tracing::error!(place = %to, error = %reason, "its copy was not taken; the original stays with the broker");
        self.dependencies.metrics.copy_failed();
        reason
    }
}
