//! A broker that takes the name of the application's own, and confirms events that have no subscriber.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::broker::cannot_keep_failures;
use aftercommit_core::driver::chain;
use aftercommit_core::history::Log;
use aftercommit_core::{
    Binding, Broker, BrokerError, ConfigError, Destination, Finding, History, Message, Outgoing,
    PublishError, Publisher, Receipt, Source, Subscription,
};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use async_trait::async_trait;

use crate::connect::PRODUCTS;
use crate::service::defaults::has_routes;

#[derive(Clone, Debug)]
pub(super) struct TestBroker {
    product: &'static str,
    queues: Vec<Arc<Queue>>,
}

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
    /// Without a known kind of broker, it accepts the subscriptions of any.
    pub(super) fn like(product: Option<&'static str>) -> Self {
        Self { product: product.unwrap_or("testing"), queues: Vec::new() }
    }

    /// A test keeps all failures in the database, so its consumers would not notice a broker that cannot keep them.
    pub(super) fn check_failure_storage(&self, subscription: &Subscription) -> Result<(), ConfigError> {
        let keeps_none = PRODUCTS.iter().any(|known| known.name == self.product && !known.keeps_failures);
        if keeps_none && subscription.has_failures_at_broker() {
            return Err(cannot_keep_failures(subscription, self.product));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, subscription: &Subscription) -> Arc<Queue> {
        let broker = MemoryBroker::with_settings(Settings {
            time: Time::Real,
            max_size: usize::MAX,
            ..Settings::default()
        });
        broker.make_queue(&subscription.source, None);
        let queue = Arc::new(Queue { subscription: subscription.clone(), broker });
        self.queues.push(Arc::clone(&queue));
        queue
    }

    /// Without a destination, returns all queues.
    pub(super) fn subscribers(&self, to: Option<&Destination>) -> Vec<&Arc<Queue>> {
        self.queues.iter().filter(|queue| to.is_none_or(|to| queue.subscription.receives(to))).collect()
    }

    /// Describes a message that is not acknowledged yet.
    pub(super) fn unsettled(&self) -> Option<String> {
        let (queue, first) =
            self.queues.iter().find_map(|it| Some((it, it.broker.messages().into_iter().next()?.message)))?;
        let id = String::from_utf8_lossy(first.id.as_deref().unwrap_or_default());
        Some(format!(
            "{} to handle {} {id:?}",
            queue.consumer(),
            first.event_type.as_deref().unwrap_or("the message")
        ))
    }

    fn of(&self, Subscription { consumer, source, .. }: &Subscription) -> MemoryBroker {
        let queue = self
            .queues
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
        self.product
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
        Ok(if has_routes(self.product) == Some(true) { History::None } else { History::Log(Log::default()) })
    }
}
