//! Setup and assertions shared by the inbox tests.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::Future;
use std::ops::{Range, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use aftercommit_core::{
    BoxError, Broker, Destination, FailureStorage, HeaderValue, Message, Outgoing, PublishError, Publisher,
    RetryPolicy, Subscription,
};
use aftercommit_inbox::{Consumer, Handler, InboxStore, Outcome};

pub(crate) use super::consumer::{ConsumerSetup, TestConsumer, short_retries};
use super::fixture::{Effect, InboxSandbox};
use super::probe::{Batch, Call, Probe, Single, Step};
use super::recorder::TestRecorder;
use crate::broker::{BrokerSandbox, Depth};
use crate::faults::{FaultyBroker, FaultyStore, Script};
use crate::poll::Pacer;
use crate::support::within;
pub(crate) use crate::support::{TestResult, ensure, pause, until};

/// The default consumer name.
pub(crate) const CONSUMER: &str = "billing";
pub(crate) const TOPIC: &str = "orders";

/// A broker, a database, a declared subscription and a publisher.
pub(crate) struct TestContext<S: InboxStore> {
    pub(crate) sandbox: Arc<dyn BrokerSandbox>,
    pub(crate) database: Arc<dyn InboxSandbox<S>>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
    clock_task: JoinHandle<()>,
}

impl<S: InboxStore> TestContext<S> {
    pub(crate) async fn open(
        sandbox: Arc<dyn BrokerSandbox>,
        database: Arc<dyn InboxSandbox<S>>,
        failures: FailureStorage,
    ) -> Result<Self, BoxError> {
        let broker = sandbox.connect().await?;
        let mut subscription = sandbox.at_broker(CONSUMER, TOPIC)?.with_retry(short_retries());
        subscription.failures = failures;
        broker.declare(&subscription).await?;
        let publisher = Arc::from(broker.publisher().await?);
        let to = sandbox.destination(TOPIC);
        let clock_task = tokio::spawn(tick(Arc::clone(&sandbox)));
        Ok(Self { sandbox, database, broker, publisher, subscription, to, clock_task })
    }

    /// Removes the test's resources, and reports it as skipped because the broker lacks `what`.
    pub(crate) async fn skip(self, what: &str, reason: &str) -> TestResult {
        let (sandbox, database) = (Arc::clone(&self.sandbox), Arc::clone(&self.database));
        drop(self);
        sandbox.tear_down().await?;
        database.tear_down().await?;
        Err(crate::trial::skip(what, reason))
    }

    /// A handler for the default consumer.
    pub(crate) fn probe(&self, plan: impl Fn(&Call) -> Step + Send + Sync + 'static) -> Arc<Probe<S>> {
        self.probe_of(CONSUMER, plan)
    }

    /// A handler that applies every message. The calls that `waits` selects first take one of the returned permits.
    pub(crate) fn gated_probe(&self, waits: fn(&Call) -> bool) -> (Arc<Probe<S>>, Arc<Semaphore>) {
        let permits = Arc::new(Semaphore::new(0));
        let wait = Step::Wait(Arc::clone(&permits));
        (self.probe(move |call| if waits(call) { wait.clone() } else { Step::Apply }), permits)
    }

    pub(crate) fn probe_of(
        &self,
        consumer: &str,
        plan: impl Fn(&Call) -> Step + Send + Sync + 'static,
    ) -> Arc<Probe<S>> {
        Probe::new(consumer, self.retry_clock(), Arc::clone(&self.database), plan)
    }

    /// A consumer with its own store. Batching is on, because that is the harder case.
    pub(crate) async fn consumer(&self, probe: &Arc<Probe<S>>) -> Result<ConsumerSetup<S>, BoxError> {
        self.scripted_consumer(probe, &Script::record()).await
    }

    pub(crate) async fn scripted_consumer(
        &self,
        probe: &Arc<Probe<S>>,
        script: &Script,
    ) -> Result<ConsumerSetup<S>, BoxError> {
        self.consumer_of(Single(Arc::clone(probe)), script).await
    }

    /// A consumer with a custom handler and scripted store faults.
    pub(crate) async fn consumer_of(
        &self,
        handler: impl Handler<FaultyStore<S>>,
        script: &Script,
    ) -> Result<ConsumerSetup<S>, BoxError> {
        Ok(ConsumerSetup::new(self.database.store().await?, script, |store| {
            Consumer::new(store, handler).accept_mixed_types().max_batch(50)
        }))
    }

    /// A consumer with a batch handler.
    pub(crate) async fn batch_consumer(&self, probe: &Arc<Probe<S>>) -> Result<ConsumerSetup<S>, BoxError> {
        let handler = Batch(Arc::clone(probe));
        Ok(ConsumerSetup::new(self.database.store().await?, &Script::record(), |store| {
            Consumer::batch(store, handler)
        }))
    }

    /// Starts a consumer on the default subscription, over its own connection.
    pub(crate) async fn start(&self, setup: ConsumerSetup<S>) -> Result<TestConsumer, BoxError> {
        self.start_as(setup, self.subscription.clone()).await
    }

    /// Starts a consumer with a custom retry policy.
    pub(crate) async fn start_with(
        &self,
        setup: ConsumerSetup<S>,
        policy: RetryPolicy,
    ) -> Result<TestConsumer, BoxError> {
        self.start_as(setup, self.subscription.clone().with_retry(policy)).await
    }

    /// Starts a consumer on any subscription, over its own connection.
    pub(crate) async fn start_as(
        &self,
        setup: ConsumerSetup<S>,
        subscription: Subscription,
    ) -> Result<TestConsumer, BoxError> {
        self.start_on(setup, self.sandbox.connect().await?, subscription).await
    }

    pub(crate) async fn start_on(
        &self,
        setup: ConsumerSetup<S>,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
    ) -> Result<TestConsumer, BoxError> {
        let consumer = self.spawn(setup, broker, subscription).await?;
        self.within("the consumer to be ready", until(|| consumer.health.is_ready())).await?;
        Ok(consumer)
    }

    /// Starts a consumer that may not become ready.
    pub(crate) async fn spawn(
        &self,
        setup: ConsumerSetup<S>,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
    ) -> Result<TestConsumer, BoxError> {
        let metrics = TestRecorder::default();
        let running = metrics.of(setup.consumer.start(broker, subscription)).await?;
        let health = running.health();
        Ok(TestConsumer { running, health, metrics, outage: setup.outage, starts: setup.starts })
    }

    /// Starts a consumer with scripted broker faults.
    pub(crate) async fn start_scripted(
        &self,
        setup: ConsumerSetup<S>,
        script: &Script,
    ) -> Result<TestConsumer, BoxError> {
        let broker = Arc::new(FaultyBroker::new(self.sandbox.connect().await?, script.clone()));
        self.start_on(setup, broker, self.subscription.clone()).await
    }

    /// Shuts a consumer down and waits for it to stop.
    pub(crate) async fn stop(&self, consumer: TestConsumer) -> TestResult {
        consumer.running.shut_down();
        Ok(self.within("the consumer to stop", consumer.running.ended()).await??)
    }

    /// Shuts a consumer down once the source is empty.
    pub(crate) async fn stop_when_empty(&self, consumer: TestConsumer) -> TestResult {
        self.until_empty().await?;
        self.stop(consumer).await
    }

    pub(crate) async fn within<T>(&self, what: &str, future: impl Future<Output = T>) -> Result<T, BoxError> {
        within(self.sandbox.patience(), what, future).await
    }

    pub(crate) async fn send(&self, message: Message) -> TestResult {
        self.try_send(message).await?.map_err(Into::into)
    }

    pub(crate) async fn try_send(&self, message: Message) -> Result<Result<(), PublishError>, BoxError> {
        let sent = self.publisher.publish(Outgoing::new(self.to.clone(), message));
        Ok(self.within("a publish result", sent).await?.map(drop))
    }

    /// Retries until the publish is confirmed.
    pub(crate) async fn send_with_retry(&self, message: Message) -> TestResult {
        let sending = async {
            while let Err(error) = self.try_send(message.clone()).await? {
                if !error.is_retryable() {
                    return Err(error.into());
                }
                pause().await;
            }
            Ok::<_, BoxError>(())
        };
        self.within("a confirmed publish", sending).await?
    }

    /// Publishes one message for each number in `range`.
    pub(crate) async fn send_ids(&self, range: Range<usize>) -> TestResult {
        for number in range {
            self.send(message(&id(number))).await?;
        }
        Ok(())
    }

    /// Publishes the messages of `range` over `keys` keys, each key's in order.
    pub(crate) async fn send_keyed(&self, range: Range<usize>, keys: usize) -> TestResult {
        for numbers in Vec::from_iter(range).chunks(keys) {
            let keyed =
                |number: &usize| self.send(message(&id(*number)).with_key(format!("key-{}", number % keys)));
            futures_util::future::try_join_all(numbers.iter().map(keyed)).await?;
        }
        Ok(())
    }

    /// Checks that the effects of [`send_keyed`](Self::send_keyed) are in order, with none repeated.
    pub(crate) async fn expect_key_order(&self, keys: usize) -> TestResult {
        let mut last = vec![None; keys];
        for effect in self.database.effects().await? {
            let number: usize = String::from_utf8(effect.id)?.trim_start_matches("evt-").parse()?;
            let previous = last[number % keys].replace(number);
            ensure!(previous < Some(number), "message {number} was applied after {previous:?}");
        }
        Ok(())
    }

    /// The source's depth, including what waits in the failure table.
    pub(crate) async fn depth(&self) -> Result<Depth, BoxError> {
        // In the direction that messages move, so that none is missed.
        let mut depth = self.sandbox.depth(&self.subscription).await?;
        if self.stores_failures() {
            depth.ready += self.database.waiting().await?;
        }
        Ok(depth)
    }

    /// Waits until the source has no ready or unsettled messages.
    pub(crate) async fn until_empty(&self) -> TestResult {
        self.until_total(0).await
    }

    pub(crate) async fn until_total(&self, total: u64) -> TestResult {
        self.until_within(total..=total).await.map(drop)
    }

    /// Waits until the source's depth is within [`BrokerSandbox::left`], and returns it.
    pub(crate) async fn until_remaining(&self, open: usize, settled: usize) -> Result<u64, BoxError> {
        self.until_within(self.sandbox.left(open.try_into()?, settled.try_into()?)).await
    }

    async fn until_within(&self, total: RangeInclusive<u64>) -> Result<u64, BoxError> {
        let mut last = Depth::default();
        let polling = async {
            let mut pacer = Pacer::start();
            loop {
                last = self.depth().await?;
                if total.contains(&last.total()) {
                    return Ok::<_, BoxError>(last.total());
                }
                pacer.pause().await;
            }
        };
        match tokio::time::timeout(self.sandbox.patience(), polling).await {
            Ok(result) => result,
            Err(_) => Err(format!("expected a total depth of {total:?}, got {last:?}").into()),
        }
    }

    /// Waits until there are at least `count` effects.
    pub(crate) async fn until_effects(&self, count: usize) -> TestResult {
        self.poll(&format!("{count} effects"), || async { Ok(self.database.effects().await?.len() >= count) })
            .await
    }

    /// Waits until the consumer's count of `outcome` is in `range`.
    pub(crate) async fn until_outcome(
        &self,
        consumer: &TestConsumer,
        outcome: Outcome,
        range: impl RangeBounds<u64> + Debug,
    ) -> TestResult {
        let what = format!("{range:?} {outcome} messages");
        self.within(&what, until(|| range.contains(&consumer.metrics.outcome(outcome)))).await
    }

    /// Polls a server until a condition holds.
    pub(crate) async fn poll<F>(&self, what: &str, holds: impl Fn() -> F) -> TestResult
    where
        F: Future<Output = Result<bool, BoxError>>,
    {
        let polling = async {
            let mut pacer = Pacer::start();
            while !holds().await? {
                pacer.pause().await;
            }
            Ok(())
        };
        self.within(what, polling).await?
    }

    /// Checks that exactly these ids have one effect each for the default consumer.
    pub(crate) async fn expect_each_once<I: AsRef<str>>(
        &self,
        ids: impl IntoIterator<Item = I>,
    ) -> TestResult {
        self.expect_each_once_of(CONSUMER, ids).await
    }

    pub(crate) async fn expect_each_once_of<I: AsRef<str>>(
        &self,
        consumer: &str,
        ids: impl IntoIterator<Item = I>,
    ) -> TestResult {
        let mut count: BTreeMap<String, i64> = BTreeMap::new();
        for id in ids {
            *count.entry(id.as_ref().to_owned()).or_default() -= 1;
        }
        for effect in self.effects_of(consumer).await? {
            *count.entry(String::from_utf8_lossy(&effect.id).into_owned()).or_default() += 1;
        }
        let wrong: Vec<_> = count.iter().filter(|(_, more)| **more != 0).take(10).collect();
        ensure!(wrong.is_empty(), "extra (+) or missing (-) effects of {consumer}: {wrong:?}");
        Ok(())
    }

    pub(crate) async fn effects_of(&self, consumer: &str) -> Result<Vec<Effect>, BoxError> {
        let mut effects = self.database.effects().await?;
        effects.retain(|effect| effect.consumer == consumer);
        Ok(effects)
    }

    /// Waits until the health check reports `part` as not ready.
    pub(crate) async fn until_not_ready(&self, consumer: &TestConsumer, part: &str) -> TestResult {
        let is_reported = || consumer.health.not_ready().iter().any(|problem| problem.part == part);
        self.within(&format!("{part} to be not ready"), until(is_reported)).await
    }

    pub(crate) async fn until_ready(&self, consumer: &TestConsumer) -> TestResult {
        let mut last = Vec::new();
        let polling = async {
            loop {
                last = consumer.health.not_ready();
                if last.is_empty() {
                    return;
                }
                pause().await;
            }
        };
        if tokio::time::timeout(self.sandbox.patience(), polling).await.is_err() {
            return Err(format!("the consumer did not become ready: {last:?}").into());
        }
        Ok(())
    }

    pub(crate) async fn expect_no_dead_letters(&self) -> TestResult {
        self.dead_letters(0).await.map(drop)
    }
}

impl<S: InboxStore> Drop for TestContext<S> {
    fn drop(&mut self) {
        self.clock_task.abort();
    }
}

/// Keeps a simulated sandbox clock advancing.
pub(crate) async fn tick(sandbox: Arc<dyn BrokerSandbox>) {
    loop {
        sandbox.pass(Duration::from_millis(20)).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(crate) fn id(number: usize) -> String {
    format!("evt-{number:04}")
}

pub(crate) fn ids(range: Range<usize>) -> Vec<String> {
    range.map(id).collect()
}

/// A message whose id and body are both `id`.
pub(crate) fn message(id: &str) -> Message {
    Message::new(id.to_owned()).with_id(id.to_owned())
}

/// A header as text, or an empty string if it is missing.
pub(crate) fn text(message: &Message, name: &str) -> String {
    message.headers.get(name).and_then(HeaderValue::as_str).unwrap_or_default().to_owned()
}
