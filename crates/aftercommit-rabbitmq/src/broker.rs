use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Binding, BoxFuture, Broker, BrokerError, BrokerIdentity, Destination, Finding, History, Message,
    Outgoing, Publisher, Source, SourceState, Subscription,
};
use async_trait::async_trait;
use tokio::task::spawn_blocking;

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
    identity: BrokerIdentity,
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

    fn connect_boxed(mut config: Config) -> BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(async move {
            config.validate()?;
            let client = Client::open(&config, "first connection").await?;
            let cluster_name = client.captured().cluster_name().map(str::to_owned);
            config.adapt_to_server(client.captured().server_major());
            client.close(None).await;
            let identity = identify(&config, cluster_name).await;
            let config = Arc::new(config);
            Ok(Self { settings: QueueSettings::new(Arc::clone(&config)), config, identity })
        })
    }
}

/// Each node reports its own name unless the cluster has been given one, so the hosts count too.
async fn identify(config: &Config, cluster_name: Option<String>) -> BrokerIdentity {
    let hosts = Vec::from_iter(config.address().split(',').map(|host| host.trim().to_owned()));
    let scope = format!(", virtual host {}", config.vhost);
    let cluster = cluster_name.map(|name| format!("{name}{scope}"));
    let resolved = spawn_blocking(move || BrokerIdentity::of_hosts(PRODUCT, &hosts, &scope)).await;
    let mut identity = resolved.unwrap_or_else(|_| BrokerIdentity::new(PRODUCT, Vec::new()));
    identity.names.extend(cluster);
    identity
}

#[async_trait]
impl Broker for RabbitMq {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn identity(&self) -> BrokerIdentity {
        self.identity.clone()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::declare(&self.config, subscription).await
    }

    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        topology::unbind(&self.config, &subscription.source, binding).await
    }

    async fn lacks_exchange(&self, exchange: &str) -> Result<bool, BrokerError> {
        topology::lacks_exchange(&self.config, exchange).await
    }

    async fn restore_binding(
        &self,
        subscription: &Subscription,
        binding: &Binding,
    ) -> Result<(), BrokerError> {
        topology::restore_binding(&self.config, &subscription.source, binding).await
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::retire(&self.config, subscription).await
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        topology::has_readers(&self.settings, &subscription.source).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&self.settings, subscription).await
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        topology::state(&self.settings, &subscription.source).await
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

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }
}
