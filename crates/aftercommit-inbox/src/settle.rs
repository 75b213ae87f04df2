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
use crate::dispatch::blocked::Parking;
use crate::evidence::{Evidence, settle};
use crate::health::gate::{Gate, Paused};
use crate::metrics::Measures;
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
    GiveBack(Redelivery),
    /// Copy it to the tier of this delay, then confirm it.
    Defer { diagnostics: Box<Diagnostics>, delay: Duration },
    /// Copy it to the dead letters, then confirm it. A key that waits for that goes on when it has ended.
    Park { diagnostics: Box<Diagnostics>, id: Option<MessageId>, parking: Option<Arc<Parking>> },
}

/// Forgets the counters of a message; made by the consumer, which knows the store.
pub(crate) type Forget = Arc<dyn Fn(MessageId) -> BoxFuture<'static, ()> + Send + Sync>;

/// Settles whole batches at once, each in a task of its own.
#[derive(Clone)]
pub(crate) struct Settler {
    shared: Arc<Shared>,
}

/// What a settler is made of.
pub(crate) struct Tools {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Box<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) metrics: Measures,
    pub(crate) stop: CancellationToken,
    pub(crate) forget: Forget,
    pub(crate) waiting: Waiting,
    pub(crate) on_parked: Option<OnParked>,
}

struct Shared {
    tools: Tools,
    dead_letter: Destination,
    tasks: TaskTracker,
    /// The dead letters in flight. Closed from the start, so that waiting ends whenever there are none.
    dead_lettering: TaskTracker,
    parking: Gate,
    deferring: Gate,
    lingering: Mutex<Vec<(Delivery, Action)>>,
}

impl Settler {
    pub(crate) fn new(tools: Tools) -> Self {
        let dead_letter = tools.broker.dead_letter(&tools.subscription);
        let (parking, deferring) = (Gate::new("dead letters"), Gate::new("tiers"));
        let (tasks, lingering) = (TaskTracker::new(), Mutex::default());
        let dead_lettering = TaskTracker::new();
        dead_lettering.close();
        Self {
            shared: Arc::new(Shared {
                tools,
                dead_letter,
                tasks,
                dead_lettering,
                parking,
                deferring,
                lingering,
            }),
        }
    }

    /// Down while a message cannot be parked, or not be moved to its tier.
    pub(crate) fn signals(&self) -> [Signal; 2] {
        [self.shared.parking.signal(), self.shared.deferring.signal()]
    }

    /// Settles a batch. Returns at once.
    pub(crate) fn submit(&self, actions: Vec<(Delivery, Action)>) {
        let mut quick = Vec::with_capacity(actions.len());
        for (delivery, action) in actions {
            let shared = Arc::clone(&self.shared);
            match action {
                Action::Park { diagnostics, id, parking } => {
                    let in_flight = shared.dead_lettering.token();
                    self.shared.tasks.spawn(async move {
                        shared.park(delivery, *diagnostics, id).await;
                        drop((parking, in_flight));
                    });
                }
                Action::Defer { diagnostics, delay } => {
                    self.shared.tasks.spawn(async move { shared.defer(delivery, *diagnostics, delay).await });
                }
                Action::Committed | Action::Duplicate | Action::GiveBack(_) => quick.push((delivery, action)),
            }
        }
        if !quick.is_empty() {
            let shared = Arc::clone(&self.shared);
            self.shared.tasks.spawn(async move {
                // Most settlements finish at once on some brokers, and joining costs more than they do.
                let mut pending = Vec::new();
                for (delivery, action) in quick {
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
            Action::GiveBack(when) => {
                let given_back = delivery.give_back(when).await;
                if let (Ok(_), Redelivery::After(delay)) = (&given_back, when) {
                    self.tools.waiting.given_back(delay);
                }
                given_back
            }
            // Moved elsewhere; unsettled here means that it comes again.
            Action::Park { .. } | Action::Defer { .. } => return,
        };
        self.note(&settled);
    }

    fn note(&self, settled: &Result<Settled, SettleError>) {
        self.tools.metrics.settled(settled);
        if let Err(error) = settled {
            // Not a failure of the message: it comes again and the inbox knows it.
            tracing::debug!(error = %chain(error), "not settled; the broker hands it out again");
        }
    }

    async fn park(&self, delivery: Delivery, mut diagnostics: Diagnostics, id: Option<MessageId>) {
        let letter = |diagnostics: &Diagnostics, delivery: &Delivery| {
            Some(diagnostics.park(&delivery.message, self.dead_letter.clone()))
        };
        let Some((delivery, receipt)) = self.publish(delivery, &mut diagnostics, &self.parking, letter).await
        else {
            return;
        };
        self.tools.metrics.parked(diagnostics.class);
        if let Some(on_parked) = &self.tools.on_parked {
            parked::tell(on_parked, &diagnostics, &receipt.destination);
        }
        // After a crash before this a replay has no attempts left, unless it forgets them itself. Before the original goes would be
        // worse: many of them would wait for the database, and come again with a second letter.
        if self.moved(delivery, receipt).await
            && let Some(id) = id
        {
            (self.tools.forget)(id).await;
        }
    }

    async fn defer(&self, delivery: Delivery, mut diagnostics: Diagnostics, delay: Duration) {
        let Tools { broker, subscription, .. } = &self.tools;
        let copy = |diagnostics: &Diagnostics, delivery: &Delivery| {
            broker.again(subscription, diagnostics.mark(&delivery.message), delay)
        };
        if let Some((delivery, receipt)) =
            self.publish(delivery, &mut diagnostics, &self.deferring, copy).await
        {
            self.tools.metrics.outcome(Outcome::Retried);
            self.moved(delivery, receipt).await;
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
                self.note(&Err(SettleError::lost("the connection ended before its copy was kept")));
                return None;
            }
            // There was a place for it when the consumer started.
            let Some(outgoing) = copy(diagnostics, &delivery) else { break };
            let to = outgoing.destination.clone();
            match self.tools.publisher.publish(outgoing).await {
                Ok(receipt) => return Some((delivery, receipt)),
                // The message matters more than what we say of it.
                Err(PublishError::TooLarge { .. }) if diagnostics.detail != Detail::Bare => {
                    diagnostics.detail = diagnostics.detail.less();
                    continue;
                }
                Err(error) => {
                    let reason = self.not_kept(&to, &error);
                    stuck.get_or_insert_with(|| gate.pause(&reason));
                }
            }
            let (first, most) = (Duration::from_millis(200), Duration::from_secs(30));
            let wait = tokio::time::sleep(backoff::delay(step, first, most));
            step += 1;
            if self.tools.stop.run_until_cancelled(wait).await.is_none() {
                break;
            }
        }
        let given_back = delivery.give_back(Redelivery::Now).await;
        self.note(&given_back);
        None
    }

    /// Confirms a message whose copy is kept elsewhere.
    async fn moved(&self, delivery: Delivery, receipt: Receipt) -> bool {
        let evidence = Evidence::parked(&delivery, receipt);
        let settled = settle(delivery, evidence).await;
        self.note(&settled);
        settled.is_ok()
    }

    fn not_kept(&self, to: &Destination, error: &PublishError) -> String {
        let reason = chain(error);
        tracing::error!(place = %to, error = %reason, "its copy was not taken; the original stays with the broker");
        self.tools.metrics.not_parked();
        reason
    }
}
