use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    BoxFuture, Broker, BrokerError, Destination, Finding, Message, Outgoing, Publisher, Source, Subscription,
};
use async_trait::async_trait;

use crate::client::Client;
use crate::config::Config;
use crate::error::PRODUCT;
use crate::publisher::RabbitPublisher;
use crate::source::RabbitSource;
use crate::topology::{self, QueueSettings};

/// A RabbitMQ [`Broker`]. Each source and publisher opens its own connection.
#[derive(Clone, Debug)]
pub struct RabbitMq {
    config: Arc<Config>,
    settings: QueueSettings,
}

/// Connects to RabbitMQ once to verify the host, credentials and virtual host.
///
/// # Errors
/// - [`BrokerError::Denied`] if the credentials are wrong, or the virtual host is missing or inaccessible.
/// - [`BrokerError::Unreachable`] if no connection is established within the connect timeout.
/// - [`BrokerError::Config`] if a TLS file is unusable, or a setting would have no effect, such as `cacertfile` without TLS.
///
/// # Cancel safety
/// Dropping the future closes the connection.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(RabbitMq::connect(config).await?))
}

impl RabbitMq {
    /// Like [`connect`], but returns the concrete type.
    ///
    /// # Errors
    /// See [`connect`].
    ///
    /// # Cancel safety
    /// See [`connect`].
    pub async fn connect(config: Config) -> Result<Self, BrokerError> {
        Self::connect_boxed(config).await
    }

    fn connect_boxed(config: Config) -> BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(async move {
            config.validate()?;
            Client::open(&config, "first connection").await?.close(None).await;
            let config = Arc::new(config);
            Ok(Self { settings: QueueSettings::new(Arc::clone(&config)), config })
        })
    }
}

#[async_trait]
impl Broker for RabbitMq {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::declare(&self.config, subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&self.settings, subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        Ok(Box::new(RabbitSource::open(self.settings.clone(), subscription).await?))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(RabbitPublisher::open(Arc::clone(&self.config)).await?))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        let queue = match after.is_zero() {
            true => subscription.source.clone(),
            false => topology::tier_queue(subscription, after),
        };
        // The default exchange routes by queue name, so no other queue receives the retry.
        Some(Outgoing::new(Destination::new("").with_routing_key(queue), message))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        topology::dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        Ok(Box::new(RabbitSource::open_dead_letters(self.settings.clone(), subscription).await?))
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        topology::ready(&self.settings, &subscription.source).await
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        // Only a stream keeps acknowledged messages, and the check refuses one by default.
        let is_stream = self.config.accept_lossy_queue
            && self.settings.declared(&subscription.source).await["type"] == "stream";
        Ok((!is_stream).then_some(Duration::ZERO))
    }
}
