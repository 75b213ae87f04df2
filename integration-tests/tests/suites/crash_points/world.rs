//! The broker and database that survive a crash, and the checks on their final state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::{BrokerFixture, Stage};
use aftercommit_conformance::inbox::{Books, Ledger};
use aftercommit_core::{BoxError, Broker, Message, Outgoing, RetryPolicy, Subscription};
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
const APPLIED: [&str; 5] = ["one", "two", "three", "four", FLAKY];

pub(crate) struct World<B: Books> {
    pub(crate) stage: Arc<dyn Stage>,
    pub(crate) ledger: Arc<dyn Ledger<B::Store>>,
    pub(crate) subscription: Subscription,
    /// The retry tiers, each as a source.
    tiers: Vec<Subscription>,
}

impl<B: Books> World<B> {
    /// A broker with all messages in its source, and an empty database.
    pub(crate) async fn new(
        fixture: &dyn BrokerFixture,
        books: &B,
        retry: RetryPolicy,
    ) -> Result<Self, BoxError> {
        let stage = fixture.stage("crash_points", &[]).await?;
        tokio::spawn(tick(Arc::clone(&stage)));
        let subscription = stage.subscription(CONSUMER, TOPIC)?.with_retry(retry);
        let broker = stage.connect().await?;
        broker.declare(&subscription).await?;
        let tiers = tiers(&*broker, &subscription)?;
        let publisher = broker.publisher().await?;
        for id in SENT {
            publisher.publish(Outgoing::new(stage.destination(TOPIC), Message::new(id).with_id(id))).await?;
        }
        let ledger = books.open("crash_points").await?;
        Ok(Self { stage, ledger, subscription, tiers })
    }

    /// The number of messages in the source and its retry tiers.
    pub(crate) async fn left(&self) -> Result<u64, BoxError> {
        let mut left = 0;
        for queue in self.tiers.iter().chain([&self.subscription]) {
            left += self.stage.depth(queue).await?.total();
        }
        Ok(left)
    }

    /// Checks for one effect per id, no loss and empty queues.
    pub(crate) async fn check(&self) -> Result<(), BoxError> {
        let mut count: BTreeMap<String, usize> = BTreeMap::new();
        for effect in self.ledger.effects().await? {
            *count.entry(String::from_utf8(effect.id)?).or_default() += 1;
        }
        let once: BTreeMap<_, _> = APPLIED.iter().map(|id| ((*id).to_owned(), 1)).collect();
        // A duplicate dead letter is allowed; a missing one is a lost message.
        let letters = self.letters().await?;
        let known = letters.iter().all(|id| [BAD, POISON].contains(&id.as_str()));
        let all = [BAD, POISON].iter().all(|id| letters.iter().any(|letter| letter == id));
        let left = self.left().await?;
        if count == once && known && all && left == 0 {
            return Ok(());
        }
        Err(format!("effects {count:?}, dead letters {letters:?}, {left} messages left").into())
    }

    async fn letters(&self) -> Result<Vec<String>, BoxError> {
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
