use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::history::Partition;
use aftercommit_core::{
    BoxFuture, Broker, BrokerError, BrokerIdentity, Destination, Finding, History, Message, Outgoing,
    Publisher, Source, SourceState, Subscription,
};
use async_trait::async_trait;
use pulsar::TokioExecutor;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::client;
use crate::config::{Config, SubscriptionType};
use crate::error::{PRODUCT, is_busy};
use crate::message::with_retry_delay;
use crate::publisher::{PulsarPublisher, RequiredSubscriptions};
use crate::source::{PulsarSource, TopicSpec};
use crate::topology::{self, Names};

/// How long a reader of dead letters waits for another to finish.
const READER_TIMEOUT: Duration = Duration::from_secs(60);
const READER_BACKOFF: Duration = Duration::from_millis(250);

/// A Pulsar [`Broker`]. Each source and publisher opens its own connections.
#[derive(Clone, Debug)]
pub struct Pulsar {
    config: Arc<Config>,
    required: Arc<RequiredSubscriptions>,
    identity: BrokerIdentity,
}

/// Connects to Pulsar and its REST API once to verify the hosts, token and certificates.
///
/// # Errors
/// - [`BrokerError::Denied`] if the token is wrong or missing.
/// - [`BrokerError::Unreachable`] if no host responds within the connect timeout, or its certificate is not trusted.
/// - [`BrokerError::Config`] if settings conflict or a file cannot be read.
///
/// # Cancel safety
/// Dropping the future has no effect on the cluster.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(Pulsar::connect(config).await?))
}

impl Pulsar {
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
            config.check()?;
            config.bearer_token().await?;
            let connected = client::open(&config, TokioExecutor, client::NEVER).await.map(drop);
            // The client library does not report why a broker refuses a connection; the REST API does.
            match (connected, topology::authenticate(&config).await) {
                (_, Err(cause @ (BrokerError::Denied { .. } | BrokerError::Config(_)))) => Err(cause),
                (Err(error), _) | (Ok(()), Err(error)) => Err(error),
                (Ok(()), Ok(())) => {
                    let identity = identify(&config).await;
                    Ok(Self { config: Arc::new(config), required: Arc::default(), identity })
                }
            }
        })
    }
}

/// Clusters have no id, and many have the same name. The namespace decides which topic a short name is.
async fn identify(config: &Config) -> BrokerIdentity {
    let hosts = config.hosts.clone();
    let namespace = format!("/{}/{}", config.tenant, config.namespace);
    let resolved = spawn_blocking(move || BrokerIdentity::of_hosts(PRODUCT, &hosts, &namespace)).await;
    resolved.unwrap_or_else(|_| BrokerIdentity::new(PRODUCT, Vec::new()))
}

#[async_trait]
impl Broker for Pulsar {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn identity(&self) -> BrokerIdentity {
        self.identity.clone()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::declare(&self.config, subscription).await
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        topology::retire(&self.config, subscription).await
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        topology::has_readers(&self.config, subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        topology::check(&self.config, subscription, false).await
    }

    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let mut findings = topology::check(&self.config, subscription, true).await?;
        if !subscription.has_failures_at_broker() {
            findings.extend(topology::undrained(&self.config, subscription).await?);
        }
        findings.push(Finding::unchecked(
            "batch index acknowledgements",
            "if another client has acknowledged part of a batch, that part is handled again unless the inbox has its ids",
            "let other clients drain the subscription before this consumer takes it over",
        ));
        Ok(findings)
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        topology::state(&self.config, subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let Names { source, retry, .. } = topology::names(&self.config, subscription)?;
        let kind = self.config.requested_type(subscription).unwrap_or_default();
        let topic = TopicSpec { place: source, kind, is_optional: false };
        // Always Shared, because Failover and Exclusive subscriptions ignore delayed delivery.
        let retry = TopicSpec {
            place: retry,
            kind: SubscriptionType::Shared,
            is_optional: !subscription.has_failures_at_broker(),
        };
        let config = Arc::clone(&self.config);
        Ok(Box::new(
            PulsarSource::open(config, topic, Some(retry), subscription.prefetch, subscription.memory_budget)
                .await?,
        ))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(PulsarPublisher::open(Arc::clone(&self.config), Arc::clone(&self.required)).await?))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        let to = self.required.register(&self.config, subscription, topology::retry(subscription));
        Some(Outgoing::new(to, with_retry_delay(message, after)))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.required.register(&self.config, subscription, topology::dead_letter(subscription))
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let Names { dead, .. } = topology::names(&self.config, subscription)?;
        // Only an exclusive reader receives the dead letters in order.
        let topic = TopicSpec { place: dead, kind: SubscriptionType::Exclusive, is_optional: false };
        let Subscription { prefetch, memory_budget, .. } = *subscription;
        let deadline = Instant::now() + READER_TIMEOUT;
        loop {
            match PulsarSource::open(Arc::clone(&self.config), topic.clone(), None, prefetch, memory_budget)
                .await
            {
                Err(error) if is_busy(&error) && Instant::now() < deadline => sleep(READER_BACKOFF).await,
                Err(error) if is_busy(&error) => {
                    let source = "another reader is subscribed; wait for it to finish, or stop it".into();
                    return Err(BrokerError::Backend {
                        product: PRODUCT,
                        action: "read the dead letters",
                        source,
                    });
                }
                opened => return Ok(Box::new(opened?)),
            }
        }
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        let source = topology::names(&self.config, subscription)?.source;
        if !source.topic.is_persistent() {
            return Ok(None);
        }
        topology::lag(&self.config, &source.topic, &source.subscription).await.map(Some)
    }

    /// A backlog includes aborted messages, and delayed ones that the broker has not read yet or does not hold itself.
    fn has_exact_counts(&self) -> bool {
        false
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        let Names { source, retry, .. } = topology::names(&self.config, subscription)?;
        let mut positions = topology::positions(&self.config, source).await?;
        match topology::positions(&self.config, retry).await {
            Ok(retries) => positions.extend(retries),
            // The source does not read such a retry topic either.
            Err(BrokerError::Topology { .. } | BrokerError::Denied { .. })
                if !subscription.has_failures_at_broker() => {}
            Err(error) => return Err(error),
        }
        Ok(Progress::Acknowledged(positions))
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        topology::replay_window(&self.config, subscription).await
    }

    async fn history(&self, subscription: &Subscription) -> Result<History, BrokerError> {
        topology::history(&self.config, subscription).await
    }

    async fn seek(&self, subscription: &Subscription, partitions: &[Partition]) -> Result<(), BrokerError> {
        topology::seek(&self.config, subscription, partitions).await
    }
}
