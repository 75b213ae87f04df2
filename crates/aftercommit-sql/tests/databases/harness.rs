//! Consumers on the in-memory broker, with a handler whose failures a test chooses.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker as _, Destination, Failure, Message, Outgoing, Subscription};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::{Consumer, Handled, Handler, InboxStore, Running};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_model_store::Edit;
use async_trait::async_trait;
use test_support::lease::on_lease;
use test_support::suites::AnyStore;
pub(crate) use test_support::until::eventually;

use crate::database::{Database, Store, billing};

/// Fails as planned for each body, and then records the body. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Recorder {
    failures: Arc<Mutex<HashMap<String, VecDeque<Failure>>>>,
    succeeded: Arc<Mutex<Vec<String>>>,
}

impl Recorder {
    pub(crate) fn fail(&self, body: &str, times: usize, failure: fn(&'static str) -> Failure) {
        self.failures
            .lock()
            .unwrap()
            .insert(body.to_owned(), (0..times).map(|_| failure("planned")).collect());
    }

    pub(crate) fn call(&self, message: &Message) -> Result<Handled, Failure> {
        let body = String::from_utf8_lossy(message.body.as_deref().unwrap()).into_owned();
        if let Some(failure) = self.failures.lock().unwrap().get_mut(&body).and_then(VecDeque::pop_front) {
            return Err(failure);
        }
        self.succeeded.lock().unwrap().push(body);
        Ok(Handled::Applied)
    }

    pub(crate) fn succeeded(&self) -> Vec<String> {
        self.succeeded.lock().unwrap().clone()
    }

    /// The numbers of a key's [`message`]s, in the order of their last calls. Earlier calls were rolled back with their batch.
    pub(crate) fn order_of(&self, key: &str) -> Vec<u64> {
        let mut order = Vec::new();
        for number in
            self.succeeded().iter().filter_map(|body| body.strip_prefix(key)?.strip_prefix('-')?.parse().ok())
        {
            order.retain(|earlier| *earlier != number);
            order.push(number);
        }
        order
    }
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Recorder {
    async fn handle(&self, _: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.call(message)
    }
}

/// The subscription of `billing` to the queue `orders`, with failures at the broker.
pub(crate) fn billing_orders() -> Subscription {
    Subscription::new("billing", "orders").unwrap().unordered().failures_at_broker()
}

/// A message whose id and body are `key-number`.
pub(crate) fn message(key: &str, number: u64) -> Message {
    Message::new(format!("{key}-{number}")).with_id(format!("{key}-{number}")).with_key(key.to_owned())
}

/// A message as a row of the failure table.
pub(crate) fn record(scope: &Scope, message: Message) -> Record {
    let id = message.resolved_id();
    Record::new(scope, Arc::new(message), id)
}

/// Stores messages that have not failed.
pub(crate) async fn enqueue(
    store: &impl InboxStore,
    scope: &Scope,
    messages: impl IntoIterator<Item = Message>,
) {
    let records: Vec<_> = messages.into_iter().map(|message| record(scope, message)).collect();
    store.failure_store().enqueue(scope, &records).await.unwrap();
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Mode {
    Single,
    Batch,
    Lease,
}

pub(crate) struct Harness<'a, S: Store> {
    pub(crate) database: &'a Database<S>,
    pub(crate) broker: MemoryBroker,
    pub(crate) subscription: Subscription,
    pub(crate) recorder: Recorder,
}

impl<'a, S: Store> Harness<'a, S> {
    /// Empties the inbox, so that a test can loop over settings.
    pub(crate) async fn new(database: &'a Database<S>, subscription: Subscription) -> Self {
        database.store.edit(Edit::Clear).await;
        let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
        broker.declare(&subscription).await.unwrap();
        Self { database, broker, subscription, recorder: Recorder::default() }
    }

    pub(crate) async fn send(&self, messages: impl IntoIterator<Item = Message>) {
        self.send_to(&self.subscription.source, messages).await;
    }

    pub(crate) async fn send_to(&self, queue: &str, messages: impl IntoIterator<Item = Message>) {
        let publisher = self.broker.publisher().await.unwrap();
        for message in messages {
            publisher
                .publish(Outgoing::new(Destination::new("").with_routing_key(queue), message))
                .await
                .unwrap();
        }
    }

    /// Stores messages in the subscription's scope, and returns that.
    pub(crate) async fn enqueue(&self, messages: impl IntoIterator<Item = Message>) -> Scope {
        let scope = Scope::of(&self.subscription);
        enqueue(&self.database.store, &scope, messages).await;
        scope
    }

    /// A store with its own pool. Consumers on it are compiled once for all databases.
    pub(crate) async fn any_store(&self) -> AnyStore {
        AnyStore::full(self.database.other_store().await)
    }

    pub(crate) async fn consumer(&self, mode: Mode) -> Consumer<AnyStore> {
        let store = self.any_store().await;
        let recorder = self.recorder.clone();
        match mode {
            Mode::Single => bare(Consumer::new(store, recorder)),
            Mode::Batch => bare(Consumer::new(store, recorder)).max_batch(5),
            Mode::Lease => bare(Consumer::leased(
                store,
                on_lease(move |lease| std::future::ready(recorder.call(lease.message()))),
            ))
            .lanes(4),
        }
    }

    pub(crate) async fn start(&self, consumer: Consumer<impl InboxStore>) -> Running {
        consumer.start(Arc::new(self.broker.connect()), self.subscription.clone()).await.unwrap()
    }

    /// Starts an instance with the default settings.
    pub(crate) async fn run(&self, mode: Mode) -> Running {
        self.start(self.consumer(mode).await).await
    }

    /// Starts an instance that receives nothing from the broker, like one without partitions.
    pub(crate) async fn start_standby(&self, consumer: Consumer<impl InboxStore>) -> Running {
        let broker = crate::sandbox::broker();
        broker.declare(&self.subscription).await.unwrap();
        consumer.start(broker, self.subscription.clone()).await.unwrap()
    }

    /// Waits until the source is empty, the inbox has this many records, and the failure table exactly these rows.
    pub(crate) async fn expect(&self, records: usize, rows: &[(State, u64)]) {
        let state = async || {
            let totals = self.database.store.failure_store().totals(&billing()).await.unwrap();
            let depth = self.broker.depth(&self.subscription.source).unwrap();
            (
                depth.ready + depth.unsettled,
                self.database.sandbox.claims().await.unwrap().len(),
                HashMap::from_iter(totals.rows),
            )
        };
        eventually(state, (0, records, HashMap::<_, _>::from_iter(rows.iter().copied()))).await;
    }

    /// Ends every delay and lease.
    pub(crate) async fn make_due(&self) {
        self.database.store.edit(Edit::AgeDueTimes(Duration::from_hours(2))).await;
    }
}

pub(crate) async fn stop(running: Running) {
    running.until(async {}).await.unwrap();
}
