//! Runs the broker conformance suite on the example broker.

mod broker;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::{BoxError, Broker, Destination, Subscription};
use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth};
use async_trait::async_trait;

use broker::{MinimalBroker, NAME};

struct Fixture;

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        NAME
    }

    async fn sandbox(&self, _: &str, _: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        Ok(Arc::new(MinimalBroker::default()))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::FailuresAtBroker, "failures are kept in the database"),
            (Ability::Outage, "there is no server"),
            (Ability::Restart, "there is no server"),
            (Ability::Stall, "there is no server"),
            (Ability::Missing, "topics need no declaration"),
            (Ability::Full, "queues have no limits"),
            (Ability::SizeLimit, "queues have no limits"),
            (Ability::DroppingLimit, "queues have no limits"),
            (Ability::OtherSettings, "queues have no settings"),
            (Ability::NativeProperties, "it defines no properties"),
            (Ability::RemovedSource, "queues cannot be deleted"),
            (Ability::RemovedRoute, "bindings cannot be deleted"),
        ]
    }
}

#[async_trait]
impl BrokerSandbox for MinimalBroker {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        Ok(Arc::new(self.clone()))
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        Ok(Subscription::topic(consumer, topic)?)
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(topic)
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let state = self.lock();
        let entries = &state.queues.get(&subscription.source).ok_or("the queue is missing")?.entries;
        let unsettled = entries.values().filter(|entry| entry.holder.is_some()).count() as u64;
        Ok(Depth { ready: entries.len() as u64 - unsettled, unsettled })
    }

    fn delay(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn unroutable(&self) -> Result<Destination, BoxError> {
        Ok(Destination::new("unbound"))
    }

    /// Has the effect of lost connections: every unsettled message is released.
    async fn cut(&self) -> Result<(), BoxError> {
        for entry in self.lock().queues.values_mut().flat_map(|queue| queue.entries.values_mut()) {
            entry.holder = None;
        }
        Ok(())
    }
}

fn main() -> ExitCode {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(Fixture);
    aftercommit_conformance::broker::main(&fixture, aftercommit_conformance::trial::runtime)
}
