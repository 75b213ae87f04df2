use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, BrokerError, Destination, Finding, Message, Outgoing, Publisher, Source, Subscription,
};
use async_trait::async_trait;

use crate::client::link::with_link;
use crate::config::{Config, Start};
use crate::dead_letters::Snapshot;
use crate::error::PRODUCT;
use crate::publisher::KafkaPublisher;
use crate::source::KafkaSource;
use crate::source::topics::Topics;
use crate::topology;

/// Kafka, reached with one configuration.
#[derive(Clone, Debug)]
pub struct Kafka {
    config: Arc<Config>,
}

/// Connects to Kafka once, to see that hosts, credentials and certificates are right.
///
/// # Errors
/// [`BrokerError::Denied`] for wrong credentials, [`BrokerError::Unreachable`] when nothing answers within the request
/// timeout or no certificate is trusted, [`BrokerError::Config`] for settings that contradict each other and for files that
/// cannot be read.
///
/// # Cancel safety
/// A dropped future leaves nothing behind.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(Kafka::connect(config).await?))
}

impl Kafka {
    /// As [`connect`], with the concrete type.
    ///
    /// # Errors
    /// As [`connect`].
    ///
    /// # Cancel safety
    /// As [`connect`].
    pub async fn connect(config: Config) -> Result<Self, BrokerError> {
        with_link(&config, |link| link.metadata(None).map(drop)).await?;
        Ok(Self { config: Arc::new(config) })
    }
}

#[async_trait]
impl Broker for Kafka {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::declare(&self.config, subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&self.config, subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        topology::check_names(subscription)?;
        let retries = topology::require_all(&self.config, subscription).await?;
        let (topics, group) =
            (Topics::new(&*subscription.source, retries), topology::group(&self.config, subscription));
        Ok(Box::new(KafkaSource::open(&self.config, topics, &group, subscription.prefetch)?))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(KafkaPublisher::open(Arc::clone(&self.config)).await?))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        Some(Outgoing::new(Destination::new(topology::retry(subscription, after).topic), message))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        topology::dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        topology::check_names(subscription)?;
        let topic = topology::dead_letter_topic(subscription);
        topology::exists(&self.config, &topic).await?;
        // No letter is left out, wherever the subscription itself begins.
        let config = Config { start: Start::Earliest, ..(*self.config).clone() };
        let topics = Topics::new(&*topic, Vec::new());
        let snapshot = Snapshot::take(&config, &topic).await?;
        Ok(snapshot.track(KafkaSource::open(&config, topics, &topic, subscription.prefetch)?))
    }
}
