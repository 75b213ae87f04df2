//! What nearly every trial does: start consumers, publish to them, wait, count.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{
    BoxError, Broker, Destination, Message, Outgoing, PublishError, Publisher, RetryPolicy, Subscription,
};
use aftercommit_inbox::{Consumer, Handler, InboxStore};

use super::books::{Effect, Ledger};
pub(crate) use super::consumer::{ConsumerSetup, TestConsumer, short_retries};
use super::probe::{Call, Many, Probe, Single, Step, name_of};
use super::recorder::TestRecorder;
use crate::broker::{Depth, Stage};
use crate::faults::{FaultyBroker, FaultyStore, Script};
use crate::poll::Pacer;

/// Fails the trial unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+).into());
        }
    };
}
pub(crate) use ensure;

pub(crate) type TestResult = Result<(), BoxError>;

/// The name of the consumer that most trials have.
pub(crate) const CONSUMER: &str = "billing";
pub(crate) const TOPIC: &str = "orders";

/// One trial's surroundings: a product, a database, a declared subscription and a publisher.
pub(crate) struct TestContext<S: InboxStore> {
    pub(crate) stage: Arc<dyn Stage>,
    pub(crate) ledger: Arc<dyn Ledger<S>>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
    ticking: JoinHandle<()>,
}

impl<S: InboxStore> TestContext<S> {
    pub(crate) async fn open(stage: Arc<dyn Stage>, ledger: Arc<dyn Ledger<S>>) -> Result<Self, BoxError> {
        let broker = stage.connect().await?;
        let subscription = stage.subscription(CONSUMER, TOPIC)?.with_retry(short_retries());
        broker.declare(&subscription).await?;
        let publisher = Arc::from(broker.publisher().await?);
        let to = stage.destination(TOPIC);
        let ticking = tokio::spawn(tick(Arc::clone(&stage)));
        Ok(Self { stage, ledger, broker, publisher, subscription, to, ticking })
    }

    /// A handler for this scene's own consumer.
    pub(crate) fn probe(&self, plan: impl Fn(&Call) -> Step + Send + Sync + 'static) -> Arc<Probe<S>> {
        self.probe_of(CONSUMER, plan)
    }

    pub(crate) fn probe_of(
        &self,
        consumer: &str,
        plan: impl Fn(&Call) -> Step + Send + Sync + 'static,
    ) -> Arc<Probe<S>> {
        Probe::new(consumer, Arc::clone(&self.stage), Arc::clone(&self.ledger), plan)
    }

    /// A consumer over a store of its own, with short delays. It batches, which is the harder case.
    pub(crate) async fn consumer(&self, probe: &Arc<Probe<S>>) -> Result<ConsumerSetup<S>, BoxError> {
        self.consumer_of(Single(Arc::clone(probe)), &Script::record()).await
    }

    /// The same with another handler, and with faults of the database.
    pub(crate) async fn consumer_of(
        &self,
        handler: impl Handler<FaultyStore<S>>,
        script: &Script,
    ) -> Result<ConsumerSetup<S>, BoxError> {
        Ok(ConsumerSetup::new(self.ledger.store().await?, script, |store| {
            Consumer::new(store, handler).max_batch(50)
        }))
    }

    /// The same with a batch handler.
    pub(crate) async fn batch_consumer(&self, probe: &Arc<Probe<S>>) -> Result<ConsumerSetup<S>, BoxError> {
        let handler = Many(Arc::clone(probe));
        Ok(ConsumerSetup::new(self.ledger.store().await?, &Script::record(), |store| {
            Consumer::batch(store, handler)
        }))
    }

    /// Starts a consumer on this scene's subscription, over a connection of its own.
    pub(crate) async fn start(&self, setup: ConsumerSetup<S>) -> Result<TestConsumer, BoxError> {
        self.start_on(setup, self.stage.connect().await?, self.subscription.clone()).await
    }

    /// The same with another policy for failing messages.
    pub(crate) async fn start_with(
        &self,
        setup: ConsumerSetup<S>,
        policy: RetryPolicy,
    ) -> Result<TestConsumer, BoxError> {
        let subscription = self.subscription.clone().with_retry(policy);
        self.start_on(setup, self.stage.connect().await?, subscription).await
    }

    pub(crate) async fn start_on(
        &self,
        setup: ConsumerSetup<S>,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
    ) -> Result<TestConsumer, BoxError> {
        let metrics = TestRecorder::default();
        let running = metrics.of(setup.consumer.start(broker, subscription)).await?;
        let health = running.health();
        self.within("the consumer is ready", until(|| health.is_ready())).await?;
        Ok(TestConsumer { running, health, metrics, outage: setup.outage, starts: setup.starts })
    }

    /// The same over a broker whose calls go through a script.
    pub(crate) async fn start_scripted(
        &self,
        setup: ConsumerSetup<S>,
        script: &Script,
    ) -> Result<TestConsumer, BoxError> {
        let broker = Arc::new(FaultyBroker::new(self.stage.connect().await?, script.clone()));
        self.start_on(setup, broker, self.subscription.clone()).await
    }

    /// Shuts a consumer down and waits for its end.
    pub(crate) async fn stop(&self, consumer: TestConsumer) -> TestResult {
        consumer.running.shut_down();
        Ok(self.within("the consumer ends", consumer.running.ended()).await??)
    }

    /// Waits for something that must happen.
    pub(crate) async fn within<T>(&self, what: &str, future: impl Future<Output = T>) -> Result<T, BoxError> {
        let patience = self.stage.patience();
        match tokio::time::timeout(patience, future).await {
            Ok(found) => Ok(found),
            Err(_) => Err(format!("waited {patience:?} in vain: {what}").into()),
        }
    }

    pub(crate) async fn send(&self, message: Message) -> TestResult {
        self.try_send(message).await?.map_err(Into::into)
    }

    pub(crate) async fn try_send(&self, message: Message) -> Result<Result<(), PublishError>, BoxError> {
        let sent = self.publisher.publish(Outgoing::new(self.to.clone(), message));
        Ok(self.within("the answer to a publish", sent).await?.map(drop))
    }

    /// Publishes until there is a positive answer, as one does whose connection was cut.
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
        self.within("a positive answer to a publish", sending).await?
    }

    /// Publishes the ids of a range.
    pub(crate) async fn send_ids(&self, range: Range<usize>) -> TestResult {
        for number in range {
            self.send(message(&id(number))).await?;
        }
        Ok(())
    }

    pub(crate) async fn depth(&self) -> Result<Depth, BoxError> {
        self.stage.depth(&self.subscription).await
    }

    /// Waits until the queue holds nothing, whatever was out included.
    pub(crate) async fn until_empty(&self) -> TestResult {
        self.until_total(0).await
    }

    pub(crate) async fn until_total(&self, total: u64) -> TestResult {
        self.until_within(total..=total).await.map(drop)
    }

    /// Waits until the queue holds what it may hold with so many open and so many settled, and answers how
    /// many that are.
    pub(crate) async fn until_left(&self, open: usize, settled: usize) -> Result<u64, BoxError> {
        self.until_within(self.stage.left(open.try_into()?, settled.try_into()?)).await
    }

    async fn until_within(&self, total: RangeInclusive<u64>) -> Result<u64, BoxError> {
        let mut last = Depth::default();
        let looking = async {
            let mut pacer = Pacer::start();
            loop {
                last = self.depth().await?;
                if total.contains(&last.total()) {
                    return Ok::<_, BoxError>(last.total());
                }
                pacer.pause().await;
            }
        };
        match tokio::time::timeout(self.stage.patience(), looking).await {
            Ok(result) => result,
            Err(_) => Err(format!("the queue holds {last:?}, and it should be {total:?} in all").into()),
        }
    }

    /// Waits until the effects are so many or more.
    pub(crate) async fn until_effects(&self, count: usize) -> TestResult {
        self.poll(&format!("{count} effects"), || async { Ok(self.ledger.effects().await?.len() >= count) })
            .await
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

    /// Fails unless these ids and no others have one effect each, of this scene's consumer.
    pub(crate) async fn each_once<I: AsRef<str>>(&self, ids: impl IntoIterator<Item = I>) -> TestResult {
        self.each_once_of(CONSUMER, ids).await
    }

    pub(crate) async fn each_once_of<I: AsRef<str>>(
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
        ensure!(wrong.is_empty(), "effects of {consumer} beyond (+) or short of (-) one each: {wrong:?}");
        Ok(())
    }

    pub(crate) async fn effects_of(&self, consumer: &str) -> Result<Vec<Effect>, BoxError> {
        let mut effects = self.ledger.effects().await?;
        effects.retain(|effect| effect.consumer == consumer);
        Ok(effects)
    }

    /// Takes exactly so many dead letters of this scene's consumer.
    pub(crate) async fn letters(&self, count: usize) -> Result<Vec<Message>, BoxError> {
        self.letters_of(&self.subscription, count).await
    }

    pub(crate) async fn letters_of(
        &self,
        subscription: &Subscription,
        count: usize,
    ) -> Result<Vec<Message>, BoxError> {
        let mut source = self.broker.dead_letters(subscription).await?;
        let mut letters = Vec::new();
        while letters.len() < count {
            let what = format!("dead letter {} of {count}", letters.len() + 1);
            for delivery in self.within(&what, source.recv(count)).await?? {
                letters.push((*delivery.message).clone());
                ack(delivery).await?;
            }
        }
        let more = tokio::time::timeout(self.stage.quiet(), source.recv(10)).await;
        if let Ok(Ok(more)) = more {
            let names: Vec<_> = more.into_iter().map(|delivery| name_of(&delivery.message)).collect();
            return Err(format!("more than {count} dead letters: {names:?}").into());
        }
        source.close().await?;
        Ok(letters)
    }

    /// Whether a dead letter says so many attempts, in the form in which the product brings numbers.
    pub(crate) fn attempts(&self, letter: &Message, attempts: i64) -> bool {
        let mut sent = Message::default();
        sent.headers.set(header::ATTEMPTS, attempts);
        self.stage.expected(&sent).headers.get(header::ATTEMPTS) == letter.headers.get(header::ATTEMPTS)
    }

    /// Waits until a part says that it is down.
    pub(crate) async fn until_not_ready(&self, consumer: &TestConsumer, part: &str) -> TestResult {
        let complains = || consumer.health.not_ready().iter().any(|complaint| complaint.part == part);
        self.within(&format!("a complaint of the {part}"), until(complains)).await
    }

    pub(crate) async fn until_ready(&self, consumer: &TestConsumer) -> TestResult {
        let mut last = Vec::new();
        let looking = async {
            loop {
                last = consumer.health.not_ready();
                if last.is_empty() {
                    return;
                }
                pause().await;
            }
        };
        if tokio::time::timeout(self.stage.patience(), looking).await.is_err() {
            return Err(format!("it does not become ready: {last:?}").into());
        }
        Ok(())
    }

    pub(crate) async fn expect_no_letters(&self) -> TestResult {
        self.letters(0).await.map(drop)
    }
}

impl<S: InboxStore> Drop for TestContext<S> {
    fn drop(&mut self) {
        self.ticking.abort();
    }
}

/// Lets the stage's time pass, where it does not by itself.
pub(crate) async fn tick(stage: Arc<dyn Stage>) {
    loop {
        stage.pass(Duration::from_millis(20)).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// The id of a number.
pub(crate) fn id(number: usize) -> String {
    format!("evt-{number:04}")
}

pub(crate) fn ids(range: Range<usize>) -> Vec<String> {
    range.map(id).collect()
}

/// A message with an id, whose body is the id.
pub(crate) fn message(id: &str) -> Message {
    Message::new(id.to_owned()).with_id(id.to_owned())
}

/// Looks until the condition holds. To be bounded by the caller.
pub(crate) async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        pause().await;
    }
}

/// Between two looks at something that nobody announces.
pub(crate) async fn pause() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

#[expect(clippy::disallowed_methods, reason = "the suite takes the dead letters out")]
pub(crate) async fn ack(delivery: aftercommit_core::Delivery) -> TestResult {
    delivery.into_acker().ack().await?;
    Ok(())
}
