//! A broker whose dead letters pass through another source.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::{BrokerError, Finding, Source};
use aftercommit::{Broker, Destination, Message, Outgoing, Publisher, Subscription};
use async_trait::async_trait;

pub(crate) fn wrap_dead_letters<S: Source + 'static>(
    inner: impl Broker + 'static,
    wrap: impl Fn(Box<dyn Source>) -> S + Send + Sync + 'static,
) -> Arc<dyn Broker> {
    Arc::new(WrappedBroker { inner: Box::new(inner), wrap: Box::new(move |source| Box::new(wrap(source))) })
}

type Wrap = dyn Fn(Box<dyn Source>) -> Box<dyn Source> + Send + Sync;

struct WrappedBroker {
    inner: Box<dyn Broker>,
    wrap: Box<Wrap>,
}

#[async_trait]
impl Broker for WrappedBroker {
    fn product(&self) -> &'static str {
        self.inner.product()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.inner.declare(subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.inner.check(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.inner.source(subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        self.inner.publisher().await
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.inner.again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.inner.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        Ok((self.wrap)(self.inner.dead_letters(subscription).await?))
    }
}
