//! A broker that accepts the subscriptions of any real one, and confirms events that have no subscriber.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::binding_key::covers;
use aftercommit_core::driver::chain;
use aftercommit_core::{
    Binding, Broker, BrokerError, Destination, Finding, History, Message, Outgoing, PublishError, Publisher,
    Receipt, Source, Subscription,
};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use async_trait::async_trait;

#[derive(Clone, Debug, Default)]
pub(super) struct TestBroker(Vec<Arc<Queue>>);

/// Each subscription has a broker of its own, so that a message can reach it alone and still has its real origin.
#[derive(Debug)]
pub(super) struct Queue {
    pub(super) subscription: Subscription,
    broker: MemoryBroker,
}

impl Queue {
    pub(super) fn consumer(&self) -> &str {
        self.subscription.name().as_str()
    }

    fn receives(&self, Destination { name, routing_key }: &Destination) -> bool {
        let Subscription { source, bindings, .. } = &self.subscription;
        name.is_empty() && routing_key == source
            || bindings.is_empty() && name == source
            || bindings.iter().any(|it| it.from == *name && covers(&it.key, routing_key))
    }

    /// Returns the message's position. The default destination is the subscription's topic.
    pub(super) async fn send(
        &self,
        to: Option<&Destination>,
        message: &Message,
    ) -> Result<Option<String>, PublishError> {
        let topic = self.subscription.bindings.first().map_or(&self.subscription.source, |it| &it.from);
        let to = to.cloned().unwrap_or_else(|| Destination::new(topic));
        let refused = |error: BrokerError| PublishError::Refused {
            destination: to.clone(),
            reason: chain(&error),
            later: false,
        };
        self.broker
            .declare(&self.subscription.clone().with_binding(&to.name, Binding::ALL))
            .await
            .map_err(refused)?;
        let publisher = self.broker.publisher().await.map_err(refused)?;
        Ok(publisher.publish(Outgoing::new(to, message.clone())).await?.position)
    }
}

impl TestBroker {
    pub(super) fn add(&mut self, subscription: &Subscription) -> Arc<Queue> {
        let broker = MemoryBroker::with_settings(Settings {
            time: Time::Real,
            max_size: usize::MAX,
            ..Settings::default()
        });
        broker.make_queue(&subscription.source, None);
        let queue = Arc::new(Queue { subscription: subscription.clone(), broker });
        self.0.push(Arc::clone(&queue));
        queue
    }

    /// Without a destination, returns all queues.
    pub(super) fn subscribers(&self, to: Option<&Destination>) -> Vec<&Arc<Queue>> {
        self.0.iter().filter(|queue| to.is_none_or(|to| queue.receives(to))).collect()
    }

    /// Describes a message that is not acknowledged yet.
    pub(super) fn unsettled(&self) -> Option<String> {
        let (queue, first) =
            self.0.iter().find_map(|it| Some((it, it.broker.messages().into_iter().next()?.message)))?;
        let id = String::from_utf8_lossy(first.id.as_deref().unwrap_or_default());
        Some(format!(
            "{} to handle {} {id:?}",
            queue.consumer(),
            first.event_type.as_deref().unwrap_or("the message")
        ))
    }

    fn of(&self, Subscription { consumer, source, .. }: &Subscription) -> MemoryBroker {
        let queue = self
            .0
            .iter()
            .find(|it| it.subscription.consumer == *consumer && it.subscription.source == *source);
        queue.map(|it| it.broker.clone()).unwrap_or_default()
    }
}

#[async_trait]
impl Publisher for TestBroker {
    async fn publish(&self, outgoing: Outgoing) -> Result<Receipt, PublishError> {
        for queue in self.subscribers(Some(&outgoing.destination)) {
            queue.send(Some(&outgoing.destination), &outgoing.message).await?;
        }
        Ok(Receipt::new(outgoing.destination, None))
    }
}

#[async_trait]
impl Broker for TestBroker {
    fn product(&self) -> &'static str {
        "testing"
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.of(subscription).declare(subscription).await
    }

    /// A relay may require the routes of other services.
    async fn check(&self, _: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        Ok(Vec::new())
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.of(subscription).source(subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(self.clone()))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.of(subscription).again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.of(subscription).dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.of(subscription).dead_letters(subscription).await
    }

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }
}
