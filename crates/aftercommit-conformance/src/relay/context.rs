//! Setup and assertions shared by the relay tests.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, Broker, Destination, Message, Subscription};
use aftercommit_outbox::{Event, OutboxStore, Relay, Running};
use tokio::task::JoinHandle;

use crate::broker::BrokerSandbox;
use crate::faults::{FaultyBroker, Script};
use crate::inbox::{TestRecorder, id, tick};
use crate::outbox::{OutboxSandbox, Row};
use crate::poll::Pacer;
pub(crate) use crate::support::{TestResult, ensure};
use crate::support::{ack, within};

/// The default lease duration of test relays.
pub(crate) const LEASE: Duration = Duration::from_secs(40);

/// A broker with a declared queue, and a database with an outbox.
pub(crate) struct TestContext<S: OutboxStore> {
    pub(crate) sandbox: Arc<dyn BrokerSandbox>,
    pub(crate) database: Arc<dyn OutboxSandbox<S>>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
    clock_task: JoinHandle<()>,
}

impl<S: OutboxStore> TestContext<S> {
    pub(crate) async fn open(
        sandbox: Arc<dyn BrokerSandbox>,
        database: Arc<dyn OutboxSandbox<S>>,
    ) -> Result<Self, BoxError> {
        let broker = sandbox.connect().await?;
        let subscription = sandbox.at_broker("inventory", "orders")?.with_prefetch(1000)?;
        broker.declare(&subscription).await?;
        let to = sandbox.destination("orders");
        let clock_task = tokio::spawn(tick(Arc::clone(&sandbox)));
        Ok(Self { sandbox, database, broker, subscription, to, clock_task })
    }

    /// Commits events.
    pub(crate) async fn write(&self, events: &[Event]) -> TestResult {
        let store = self.database.store().await?;
        let mut writer = self.database.writer(true).await?;
        store.append(writer.connection(), events).await?;
        writer.end(true).await
    }

    pub(crate) async fn write_ids(&self, range: Range<usize>) -> TestResult {
        let events: Result<Vec<_>, _> = range.map(|number| event(&self.to, &id(number))).collect();
        self.write(&events?).await
    }

    /// A relay with its own store and short delays.
    pub(crate) async fn relay(&self) -> Result<Relay<S>, BoxError> {
        Ok(fast_relay(self.database.store().await?))
    }

    /// Starts a relay over its own connection.
    pub(crate) async fn start<O: OutboxStore>(&self, relay: Relay<O>) -> Result<TestRelay, BoxError> {
        self.start_on(relay, self.sandbox.connect().await?).await
    }

    /// Starts a relay whose calls to the broker go through `script`.
    pub(crate) async fn start_scripted<O: OutboxStore>(
        &self,
        relay: Relay<O>,
        script: &Script,
    ) -> Result<TestRelay, BoxError> {
        let broker = FaultyBroker::new(self.sandbox.connect().await?, script.clone());
        self.start_on(relay, Arc::new(broker)).await
    }

    async fn start_on<O: OutboxStore>(
        &self,
        relay: Relay<O>,
        broker: Arc<dyn Broker>,
    ) -> Result<TestRelay, BoxError> {
        let metrics = TestRecorder::default();
        let running = metrics.of(relay.start(broker)).await?;
        Ok(TestRelay { running, metrics })
    }

    /// Shuts a relay down and waits for it to stop.
    pub(crate) async fn stop(&self, relay: TestRelay) -> TestResult {
        relay.running.shut_down();
        Ok(self.within("the relay to stop", relay.running.ended()).await??)
    }

    pub(crate) async fn within<T>(&self, what: &str, future: impl Future<Output = T>) -> Result<T, BoxError> {
        within(self.sandbox.patience(), what, future).await
    }

    /// Waits until every outbox row satisfies `holds`.
    pub(crate) async fn until_all(&self, what: &str, holds: impl Fn(&Row) -> bool + Send) -> TestResult {
        let mut other = None;
        let polling = async {
            let mut pacer = Pacer::start();
            loop {
                other = self.database.rows().await?.into_iter().find(|row| !holds(row));
                if other.is_none() {
                    return Ok::<_, BoxError>(());
                }
                pacer.pause().await;
            }
        };
        self.within(what, polling).await.map_err(|error| format!("{error}; first mismatch: {other:?}"))?
    }

    pub(crate) async fn until_published(&self) -> TestResult {
        self.until_all("every event to be published", |row| row.status == "published").await
    }

    pub(crate) async fn until_published_without_refusals(&self) -> TestResult {
        self.until_all("every event to be published", |row| row.status == "published" && row.attempts == 0)
            .await
    }

    /// Consumes the queue, and returns its ids in order. Waits for at least `min`, then until no more arrive.
    pub(crate) async fn received(&self, min: usize) -> Result<Vec<String>, BoxError> {
        // With a large prefetch, a source that guarantees no order may have several requests in flight.
        let mut source = self.broker.source(&self.subscription.clone().with_prefetch(20)?).await?;
        let mut ids = Vec::new();
        loop {
            let batch = if ids.len() < min {
                self.within("an event in the queue", source.recv(20)).await??
            } else if let Ok(more) = tokio::time::timeout(self.sandbox.quiet(), source.recv(20)).await {
                more?
            } else {
                return Ok(ids);
            };
            let acks = batch.into_iter().map(|delivery| {
                let id = delivery.message.id.as_deref().unwrap_or_default();
                ids.push(String::from_utf8_lossy(id).into_owned());
                ack(delivery)
            });
            self.within("the acknowledgements", futures_util::future::try_join_all(acks)).await??;
        }
    }

    /// Checks that the queue contains exactly these ids, allowing duplicates.
    pub(crate) async fn expect_received(&self, range: Range<usize>) -> Result<Vec<String>, BoxError> {
        let expected: Vec<_> = range.map(id).collect();
        let received = self.received(expected.len()).await?;
        let mut distinct = received.clone();
        distinct.sort();
        distinct.dedup();
        ensure!(distinct == expected, "expected {expected:?} in the queue, got {distinct:?}");
        Ok(received)
    }

    /// Checks that the queue contains each of these ids once, and no other.
    pub(crate) async fn expect_received_once(&self, range: Range<usize>) -> TestResult {
        let events = range.len();
        let messages = self.expect_received(range).await?.len();
        ensure!(messages == events, "{events} events became {messages} messages");
        Ok(())
    }
}

impl<S: OutboxStore> Drop for TestContext<S> {
    fn drop(&mut self) {
        self.clock_task.abort();
    }
}

/// A running relay and its metrics.
pub(crate) struct TestRelay {
    pub(crate) running: Running,
    pub(crate) metrics: TestRecorder,
}

/// A relay with short delays.
pub(crate) fn fast_relay<O: OutboxStore>(store: O) -> Relay<O> {
    Relay::new(store)
        .batch(20)
        .lease(LEASE)
        .poll_every(Duration::from_millis(20))
        .delays(Duration::from_millis(50), Duration::from_millis(200))
}

/// An event without an aggregate.
pub(crate) fn event(to: &Destination, id: &str) -> Result<Event, BoxError> {
    Ok(Event::new(to.clone(), Message::new(id.to_owned()).with_id(id.to_owned()))?)
}
