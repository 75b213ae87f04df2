//! A complete broker whose queues are in this process's memory. Yours would call a client library wherever this one locks them.
//!
//! It omits `again`, `dead_letter` and `dead_letters`, so its consumers keep their failures in the database.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit::core::{
    Acker, Batch, Binding, Broker, BrokerError, Capabilities, Delay, Delivery, Destination, Finding, Headers,
    Hint, History, Message, Order, Origin, Outgoing, PublishError, Publisher, Receipt, Redelivered,
    Redelivery, SettleError, Settled, Signal, Source, SourceError, Subscription,
};
use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};

pub(crate) const NAME: &str = "minimal";
const DEFAULT_PREFETCH: u16 = 100;
const MAX_DELAY: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What a server would store.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) queues: HashMap<String, Queue>,
    /// Numbers both messages and sources.
    last_id: u64,
}

#[derive(Default)]
pub(crate) struct Queue {
    bindings: HashSet<Binding>,
    /// The unacknowledged messages, in publish order.
    pub(crate) entries: BTreeMap<u64, Entry>,
}

pub(crate) struct Entry {
    message: Arc<Message>,
    due: Instant,
    deliveries: u64,
    /// The source that has received it and not yet settled it.
    pub(crate) holder: Option<u64>,
}

impl Queue {
    fn is_bound_to(&self, destination: &Destination) -> bool {
        let accepts_key = |key: &str| key == Binding::ALL || key == destination.routing_key;
        self.bindings.iter().any(|binding| binding.from == destination.name && accepts_key(&binding.key))
    }
}

/// Clones share their queues.
#[derive(Clone, Default)]
pub(crate) struct MinimalBroker {
    state: Arc<Mutex<State>>,
}

impl MinimalBroker {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn topology_error(subscription: &Subscription, reason: &str) -> BrokerError {
    BrokerError::Topology { place: subscription.source.clone(), reason: reason.to_owned(), source: None }
}

#[async_trait]
impl Broker for MinimalBroker {
    fn product(&self) -> &'static str {
        NAME
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        let is_pattern = |binding: &Binding| binding.key != Binding::ALL && binding.key.contains(['*', '#']);
        if subscription.bindings.iter().any(is_pattern) {
            return Err(topology_error(subscription, "a binding has a pattern; use exact keys or # alone"));
        }
        let mut state = self.lock();
        let queue = state.queues.entry(subscription.source.clone()).or_default();
        queue.bindings.extend(subscription.bindings.iter().cloned());
        Ok(())
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let has_bindings = |queue: &Queue| subscription.bindings.iter().all(|it| queue.bindings.contains(it));
        if self.lock().queues.get(&subscription.source).is_some_and(has_bindings) {
            return Ok(Vec::new());
        }
        Ok(vec![Finding::refuse(&subscription.source, "the queue or a binding is missing", "declare it")])
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let mut state = self.lock();
        if !state.queues.contains_key(&subscription.source) {
            return Err(topology_error(subscription, "the queue is missing; declare it"));
        }
        state.last_id += 1;
        Ok(Box::new(QueueSource {
            broker: self.clone(),
            id: state.last_id,
            queue: subscription.source.clone(),
            prefetch: subscription.prefetch.unwrap_or(DEFAULT_PREFETCH).into(),
            requires_order: subscription.requires_order,
            health: Signal::up("source"),
        }))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(self.clone()))
    }

    // The remaining methods are optional.

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        Ok(self.lock().queues.get(&subscription.source).map(|queue| queue.entries.len() as u64))
    }

    /// An acknowledged message is deleted at once, so a service can prune its inbox.
    async fn replay_window(&self, _: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(Some(Duration::ZERO))
    }

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }
}

#[async_trait]
impl Publisher for MinimalBroker {
    async fn publish(&self, outgoing: Outgoing) -> Result<Receipt, PublishError> {
        let Outgoing { destination, mut message, .. } = outgoing;
        // The contract forbids sending a message's commands and its earlier origin.
        message.commands = Headers::new();
        message.origin = Origin::new(&destination.name);
        message.origin.routing_key = Some(destination.routing_key.clone());

        let mut state = self.lock();
        if !state.queues.values().any(|queue| queue.is_bound_to(&destination)) {
            return Err(PublishError::Unroutable { destination });
        }
        state.last_id += 1;
        let id = state.last_id;
        for queue in state.queues.values_mut().filter(|queue| queue.is_bound_to(&destination)) {
            let message = Arc::new(message.clone());
            queue.entries.insert(id, Entry { message, due: Instant::now(), deliveries: 0, holder: None });
        }
        Ok(Receipt::new(destination, None))
    }
}

struct QueueSource {
    broker: MinimalBroker,
    id: u64,
    queue: String,
    prefetch: usize,
    requires_order: bool,
    health: Signal,
}

impl QueueSource {
    /// Takes up to `max` messages that are due, within the prefetch.
    fn take(&self, max: usize) -> Option<Batch> {
        let mut state = self.broker.lock();
        let entries = &mut state.queues.get_mut(&self.queue)?.entries;
        // Sources that must keep the order take turns.
        let is_held_elsewhere = |entry: &Entry| entry.holder.is_some_and(|holder| holder != self.id);
        if self.requires_order && entries.values().any(is_held_elsewhere) {
            return None;
        }
        let unsettled = entries.values().filter(|entry| entry.holder == Some(self.id)).count();
        let room = self.prefetch.saturating_sub(unsettled);
        let now = Instant::now();
        let ready = entries.iter_mut().filter(|(_, entry)| entry.holder.is_none() && entry.due <= now);
        let mut deliveries = Vec::new();
        for (&id, entry) in ready.take(max.min(room)) {
            let redelivered = if entry.deliveries == 0 { Redelivered::No } else { Redelivered::Yes };
            entry.holder = Some(self.id);
            entry.deliveries += 1;
            let broker = self.broker.clone();
            let acker = QueueAcker { broker, queue: self.queue.clone(), id, delivery: entry.deliveries };
            deliveries.push(Delivery::new(Arc::clone(&entry.message), redelivered, Box::new(acker)));
        }
        Batch::new(deliveries)
    }
}

#[async_trait]
impl Source for QueueSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(NAME, self.prefetch);
        capabilities.settled = Settled::Confirmed;
        capabilities.order = Order::PerSource;
        capabilities.hint = Hint::Always;
        capabilities.delay = Delay::Native { longest: MAX_DELAY };
        capabilities
    }

    fn health(&self) -> Signal {
        self.health.clone()
    }

    /// Cancel safe, because it never awaits between taking messages and returning them.
    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        loop {
            if let Some(batch) = self.take(max.max(1)) {
                return Ok(batch);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// No acknowledgement is buffered, so dropping the source is enough.
    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        Ok(())
    }
}

/// Releases the unsettled messages, as a server does when a connection ends.
impl Drop for QueueSource {
    fn drop(&mut self) {
        self.health.set_down("closed");
        if let Some(queue) = self.broker.lock().queues.get_mut(&self.queue) {
            for entry in queue.entries.values_mut().filter(|entry| entry.holder == Some(self.id)) {
                entry.holder = None;
            }
        }
    }
}

struct QueueAcker {
    broker: MinimalBroker,
    queue: String,
    id: u64,
    /// Which delivery of the message this acker settles.
    delivery: u64,
}

impl QueueAcker {
    /// Returns the queue, unless the delivery is stale. Settling a stale one would affect the message's next delivery.
    fn current_queue<'a>(&self, state: &'a mut State) -> Result<&'a mut Queue, SettleError> {
        let is_current = |entry: &Entry| entry.holder.is_some() && entry.deliveries == self.delivery;
        match state.queues.get_mut(&self.queue) {
            Some(queue) if queue.entries.get(&self.id).is_some_and(is_current) => Ok(queue),
            _ => Err(SettleError::lost("the broker has released the message")),
        }
    }
}

#[async_trait]
impl Acker for QueueAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        self.current_queue(&mut self.broker.lock())?.entries.remove(&self.id);
        Ok(Settled::Confirmed)
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let delay = if let Redelivery::After(delay) = when { delay } else { Duration::ZERO };
        if delay > MAX_DELAY {
            let request = format!("delay a message for {delay:?}");
            return Err(SettleError::Unsupported { product: NAME, request });
        }
        self.current_queue(&mut self.broker.lock())?.entries.entry(self.id).and_modify(|entry| {
            entry.holder = None;
            entry.due = Instant::now() + delay;
        });
        Ok(Settled::Confirmed)
    }

    fn is_lost(&self) -> bool {
        self.current_queue(&mut self.broker.lock()).is_err()
    }
}
