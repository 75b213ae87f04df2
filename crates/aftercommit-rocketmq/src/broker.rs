//! The [`Broker`] implementation.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::history::Partition;
use aftercommit_core::{
    BoxFuture, Broker, BrokerError, BrokerIdentity, Destination, Finding, History, Message, Outgoing,
    Publisher, Source, SourceState, Subscription,
};
use async_trait::async_trait;
use tokio::task::spawn_blocking;

use crate::client::Client;
use crate::config::Config;
use crate::error::PRODUCT;
use crate::message::delayed;
use crate::publisher::RocketMqPublisher;
use crate::source::{MAX_INVISIBLE_TIME, RocketMqSource};
use crate::topology;

/// A RocketMQ [`Broker`]. Each source and publisher opens its own connections.
#[derive(Clone, Debug)]
pub struct RocketMq {
    config: Arc<Config>,
    identity: BrokerIdentity,
    known_masters: Arc<topology::KnownMasters>,
}

/// Connects to a proxy once to verify the hosts, certificates and access keys.
///
/// # Errors
/// - [`BrokerError::Denied`] if the access keys are wrong or missing.
/// - [`BrokerError::Unreachable`] if no proxy responds, or its certificate is not trusted.
/// - [`BrokerError::Config`] if the CA certificates cannot be read, or if access keys would be used without TLS.
///
/// # Cancel safety
/// Dropping the future has no effect on the cluster.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(RocketMq::connect(config).await?))
}

impl RocketMq {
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
            let identity = identify(&config).await;
            let broker = Self { config: Arc::new(config), identity, known_masters: Arc::default() };
            broker.client().await?;
            Ok(broker)
        })
    }

    async fn client(&self) -> Result<Arc<Client>, BrokerError> {
        let client = Client::new(Arc::clone(&self.config))?;
        client.authenticate().await.map_err(|error| error.into_broker_error("connect"))?;
        Ok(Arc::new(client))
    }
}

/// Clusters have no id, and most have the default name.
async fn identify(config: &Config) -> BrokerIdentity {
    let hosts = [&config.hosts[..], &config.name_servers].concat();
    let resolved = spawn_blocking(move || BrokerIdentity::of_hosts(PRODUCT, &hosts, "")).await;
    resolved.unwrap_or_else(|_| BrokerIdentity::new(PRODUCT, Vec::new()))
}

#[async_trait]
impl Broker for RocketMq {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn identity(&self) -> BrokerIdentity {
        self.identity.clone()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::declare(&*self.client().await?, subscription).await
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::retire(&self.config, subscription).await
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        topology::has_readers(&self.config, subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&*self.client().await?, subscription, topology::Caller::Consumer).await
    }

    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&*self.client().await?, subscription, topology::Caller::Operator).await
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        let Some(admin) = topology::Admin::new(&self.config) else { return Ok(SourceState::Unknown) };
        let topic = topology::Names::new(&self.config, subscription)?.source.topic;
        match self.known_masters.state(&admin, &self.config.cluster, &topic).await {
            // A relay also asks for the sources of other services.
            Err(error) if error.is_forbidden() => Ok(SourceState::Unknown),
            state => state.map_err(|error| error.into_broker_error("look up the topic")),
        }
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        Ok(Box::new(RocketMqSource::messages(self.client().await?, subscription, None).await?))
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        Ok(Box::new(RocketMqSource::messages(self.client().await?, subscription, Some(recorder)).await?))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(RocketMqPublisher::new(self.client().await?)))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        Some(Outgoing::new(topology::retry(subscription), delayed(message, after)))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        topology::dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let mut reader = self.clone();
        Arc::make_mut(&mut reader.config).invisible_time = self.config.invisible_time.min(MAX_INVISIBLE_TIME);
        Ok(Box::new(RocketMqSource::dead_letters(reader.client().await?, subscription).await?))
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        let Some(admin) = topology::Admin::new(&self.config) else { return Ok(None) };
        let lag = admin.lag(&topology::Names::new(&self.config, subscription)?.source).await;
        lag.map(Some).map_err(|error| error.into_broker_error("read the group's lag"))
    }

    /// Offsets count the messages of every tag.
    fn has_exact_counts(&self) -> bool {
        self.config.tags == "*"
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        topology::progress(&self.config, subscription).await
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        let Some(admin) = topology::Admin::new(&self.config) else { return Ok(None) };
        match admin.retention(&topology::Names::new(&self.config, subscription)?.source).await {
            // A consumer may lack the permission to administer brokers. The startup check reports that.
            Err(error) if error.code().is_some() => Ok(None),
            kept => kept.map_err(|error| error.into_broker_error("read the brokers' retention")),
        }
    }

    async fn history(&self, subscription: &Subscription) -> Result<History, BrokerError> {
        topology::history(&self.config, subscription).await
    }

    async fn seek(&self, subscription: &Subscription, partitions: &[Partition]) -> Result<(), BrokerError> {
        topology::seek(&self.config, subscription, partitions).await
    }
}
