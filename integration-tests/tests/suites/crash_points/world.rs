//! The broker and database that survive a crash, and the checks on their final state.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, Stage};
use aftercommit_conformance::inbox::{Books, Ledger};
use aftercommit_core::{BoxError, Broker, FailureStorage, Message, Outgoing, RetryPolicy, Subscription};
use aftercommit_integration_tests::until::PATIENCE;
use tokio::time::sleep;

pub(crate) const CONSUMER: &str = "billing";
const TOPIC: &str = "orders";

/// Always fails.
pub(crate) const BAD: &str = "bad";
/// Fails once in each run.
pub(crate) const FLAKY: &str = "wobbly";
/// Does not decode.
pub(crate) const POISON: &str = "poison";

const SENT: [&str; 9] = ["one", "two", "one", BAD, FLAKY, POISON, "three", "two", "four"];
const APPLIED: [&str; 5] = ["one", "two", FLAKY, "three", "four"];

pub(crate) struct World<B: Books> {
    pub(crate) stage: Arc<dyn Stage>,
    pub(crate) ledger: Arc<dyn Ledger<B::Store>>,
    pub(crate) subscription: Subscription,
    /// The retry tiers, each as a source.
    tiers: Vec<Subscription>,
    is_ordered: bool,
}

impl<B: Books> World<B> {
    /// A broker with all messages in its source, and an empty database.
    pub(crate) async fn new(
        fixture: &dyn BrokerFixture,
        books: &B,
        failures: FailureStorage,
        retry: RetryPolicy,
    ) -> Result<Self, BoxError> {
        let stage = fixture.stage("crash_points", &[]).await?;
        tokio::spawn(tick(Arc::clone(&stage)));
        let has_key = retry.blocks_keys();
        let is_ordered = has_key && fixture.absent().iter().all(|(ability, _)| *ability != Ability::Order);
        let mut subscription = stage.subscription(CONSUMER, TOPIC)?.with_retry(retry);
        subscription.failures = failures;
        let broker = stage.connect().await?;
        broker.declare(&subscription).await?;
        let tiers =
            if subscription.has_failures_at_broker() { tiers(&*broker, &subscription)? } else { Vec::new() };
        let publisher = broker.publisher().await?;
        for id in SENT {
            let mut message = Message::new(id).with_id(id);
            message.key = has_key.then(|| "key".into());
            publisher.publish(Outgoing::new(stage.destination(TOPIC), message)).await?;
        }
        let ledger = books.open("crash_points").await?;
        Ok(Self { stage, ledger, subscription, tiers, is_ordered })
    }

    /// The number of messages in the source, its retry tiers and the failure table.
    pub(crate) async fn left(&self) -> Result<u64, BoxError> {
        let mut left = 0;
        for queue in self.tiers.iter().chain([&self.subscription]) {
            left += self.stage.depth(queue).await?.total();
        }
        Ok(left + self.ledger.waiting().await?)
    }

    /// Checks for one effect per id, no loss and empty queues.
    pub(crate) async fn check(&self) -> Result<(), BoxError> {
        let effects = self.ledger.effects().await?.into_iter().map(|effect| String::from_utf8(effect.id));
        let (mut effects, mut once) = (effects.collect::<Result<Vec<_>, _>>()?, APPLIED);
        if !self.is_ordered {
            effects.sort_unstable();
            once.sort_unstable();
        }
        // A duplicate dead letter is allowed at the broker; a missing one is a lost message.
        let letters = self.letters().await?;
        let known = letters.iter().all(|id| [BAD, POISON].contains(&id.as_str()));
        let all = [BAD, POISON].iter().all(|id| letters.iter().any(|letter| letter == id));
        let left = self.left().await?;
        if effects == once
            && known
            && all
            && (letters.len() == 2 || self.subscription.has_failures_at_broker())
            && left == 0
        {
            return Ok(());
        }
        Err(format!("effects {effects:?}, dead letters {letters:?}, {left} messages left").into())
    }

    async fn letters(&self) -> Result<Vec<String>, BoxError> {
        if !self.subscription.has_failures_at_broker() {
            let id = |letter: Message| Ok(String::from_utf8(letter.id.unwrap_or_default().to_vec())?);
            return self.ledger.dead_letters().await?.into_iter().map(id).collect();
        }
        let broker = self.stage.connect().await?;
        let mut source = broker.dead_letters(&self.subscription).await?;
        let mut letters = Vec::new();
        loop {
            // Once both have arrived, wait only briefly for more.
            let enough = [BAD, POISON].iter().all(|id| letters.iter().any(|letter| letter == id));
            let wait = if enough { self.stage.quiet() } else { PATIENCE };
            let Ok(batch) = tokio::time::timeout(wait, source.recv(10)).await else { break };
            for delivery in batch? {
                let id = delivery.message.id.clone().unwrap_or_default();
                letters.push(String::from_utf8(id.to_vec())?);
            }
        }
        source.close().await?;
        Ok(letters)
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

/// Advances the stage's clock, if it is virtual, until the runtime stops.
async fn tick(stage: Arc<dyn Stage>) {
    loop {
        stage.pass(Duration::from_millis(20)).await;
        sleep(Duration::from_millis(2)).await;
    }
}
