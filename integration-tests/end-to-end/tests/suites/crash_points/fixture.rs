//! The crash harness on a conformance sandbox, whose network a crash cuts.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox};
use aftercommit_conformance::driver::faults::{FaultyBroker, Script};
use aftercommit_conformance::driver::inbox::InboxFixture;
use aftercommit_core::{BoxError, Broker, FailureStorage, Message, Outgoing, RetryPolicy, Subscription};
use aftercommit_end_to_end::crash_harness::{BAD, CONSUMER, Harness, POISON, Queues, RunEnd, SENT};
use aftercommit_end_to_end::test_consumer::id;
use aftercommit_end_to_end::until::TIMEOUT;
use async_trait::async_trait;
use test_support::suites::{AnyInboxFixture, AnyStore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "orders";
/// Longer than a group member waits for its partitions.
const IDLE: Duration = Duration::from_secs(10);

pub(crate) struct Fixture {
    pub(crate) sandbox: Arc<dyn BrokerSandbox>,
    pub(crate) harness: Harness<AnyStore, SandboxQueues>,
}

impl Fixture {
    /// A broker with all messages in its source, and an empty database.
    pub(crate) async fn new(
        brokers: &dyn BrokerFixture,
        inbox_fixture: &AnyInboxFixture,
        failures: FailureStorage,
        retry: RetryPolicy,
    ) -> Result<Self, BoxError> {
        let sandbox = brokers.sandbox("crash_points", &[]).await?;
        tokio::spawn(tick(Arc::clone(&sandbox)));
        let has_key = retry.blocks_keys();
        let is_ordered = has_key && brokers.absent().iter().all(|(ability, _)| *ability != Ability::Order);
        let subscription =
            sandbox.subscription(CONSUMER, TOPIC)?.with_retry(retry).unordered().with_failures(failures);
        let broker = sandbox.connect().await?;
        broker.declare(&subscription).await?;
        let tiers =
            if subscription.has_failures_at_broker() { tiers(&*broker, &subscription)? } else { Vec::new() };
        let publisher = broker.publisher().await?;
        for id in SENT {
            let mut message = Message::new(id).with_id(id);
            message.key = has_key.then(|| "key".into());
            publisher.publish(Outgoing::new(sandbox.destination(TOPIC), message)).await?;
        }
        let (database, queues) = (
            inbox_fixture.open("crash_points").await?,
            SandboxQueues { sandbox: Arc::clone(&sandbox), tiers },
        );
        Ok(Self { sandbox, harness: Harness { queues, database, subscription, is_ordered } })
    }

    /// Runs a consumer on its own runtime and connections until the source is empty or it crashes.
    pub(crate) async fn run(&self, script: &Script, batch: usize) -> Result<RunEnd, BoxError> {
        let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (sandbox, subscription) = (Arc::clone(&self.sandbox), self.harness.subscription.clone());
        let broker = process.spawn(async move { sandbox.connect().await }).await??;
        let broker: Arc<dyn Broker> = Arc::new(FaultyBroker::new(broker, script.clone()));
        let fails_until_stored = batch > 1 && !subscription.has_failures_at_broker();
        let consumer = self.harness.consumer(script, batch, fails_until_stored).await?;
        // The restart waits this long for the stored keys of a crashed run.
        let consumer = consumer.lease_duration(Duration::from_secs(1));
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let running = process.spawn(async move { consumer.run(broker, subscription, stopped).await });
        let consuming = async {
            let end = self.harness.wait(script, IDLE, &|| running.is_finished()).await?;
            stop.cancel();
            // Injected faults may make the run fail, which is not under test.
            let _ = running.await?;
            Ok(end)
        };
        let end: Result<RunEnd, BoxError> = tokio::select! {
            _ = script.crashed() => Ok(RunEnd::Crashed),
            end = consuming => end,
        };
        if matches!(end, Ok(RunEnd::Crashed)) {
            self.sandbox.take_down().await?;
            process.shutdown_background();
            self.sandbox.lose().await?;
            self.sandbox.bring_up().await?;
        } else {
            process.shutdown_background();
        }
        end
    }
}

pub(crate) struct SandboxQueues {
    sandbox: Arc<dyn BrokerSandbox>,
    /// The retry tiers, each as a source.
    tiers: Vec<Subscription>,
}

#[async_trait]
impl Queues for SandboxQueues {
    async fn depth(&self, subscription: &Subscription) -> Result<u64, BoxError> {
        let mut depth = 0;
        for queue in self.tiers.iter().chain([subscription]) {
            depth += self.sandbox.depth(queue).await?.total();
        }
        Ok(depth)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Vec<String>, BoxError> {
        let broker = self.sandbox.connect().await?;
        let mut source = broker.dead_letters(subscription).await?;
        let mut ids: Vec<String> = Vec::new();
        loop {
            // Once both have arrived, wait only briefly for more.
            let has_both = [BAD, POISON].iter().all(|expected| ids.iter().any(|id| id == expected));
            let wait = if has_both { self.sandbox.quiet() } else { TIMEOUT };
            let Ok(batch) = tokio::time::timeout(wait, source.recv(10)).await else { break };
            ids.extend(batch?.into_iter().map(|delivery| id(&delivery.message)));
        }
        source.close().await?;
        Ok(ids)
    }
}

fn tiers(broker: &dyn Broker, subscription: &Subscription) -> Result<Vec<Subscription>, BoxError> {
    let mut tiers = Vec::new();
    for delay in subscription.retry.tiers() {
        // Brokers without retry tiers delay messages in the source.
        let Some(copy) = broker.again(subscription, Message::default(), delay) else { continue };
        let to = copy.destination;
        let queue = if to.routing_key.is_empty() { to.name } else { to.routing_key };
        tiers.push(Subscription::new(CONSUMER, queue)?);
    }
    Ok(tiers)
}

/// Advances the sandbox's clock, if it is virtual, until the runtime stops.
async fn tick(sandbox: Arc<dyn BrokerSandbox>) {
    loop {
        sandbox.pass(Duration::from_millis(20)).await;
        sleep(Duration::from_millis(2)).await;
    }
}
