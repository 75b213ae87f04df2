use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::dead_letter::ordering_key;
use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::history::Partition;
use aftercommit_core::{
    BoxFuture, Broker, BrokerError, BrokerIdentity, Destination, Finding, History, Message, Outgoing,
    Publisher, Source, SourceState, Subscription,
};
use async_trait::async_trait;
use rdkafka::producer::Producer as _;

use crate::client::link::with_link;
use crate::config::{Config, Start};
use crate::dead_letters::Snapshot;
use crate::error::PRODUCT;
use crate::publisher::{KafkaPublisher, check_properties};
use crate::source::KafkaSource;
use crate::source::recorder::Recorder;
use crate::source::topics::Topics;
use crate::topology;

/// The id arrives with the metadata, so only a server that has none takes this long.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_millis(500);

/// A [`Broker`] backed by a Kafka cluster.
#[derive(Clone, Debug)]
pub struct Kafka {
    config: Arc<Config>,
    cluster_id: Option<String>,
}

/// Connects to Kafka and verifies the hosts, credentials and certificates.
///
/// # Errors
/// - [`BrokerError::Denied`] if the credentials are rejected.
/// - [`BrokerError::Unreachable`] if no broker responds within the request timeout, or its certificate is not trusted.
/// - [`BrokerError::Config`] if settings conflict or a certificate file cannot be read.
///
/// # Cancel safety
/// Cancel safe.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(Kafka::connect(config).await?))
}

impl Kafka {
    /// Like [`connect`], but returns the concrete type.
    ///
    /// # Errors
    /// See [`connect`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn connect(config: Config) -> Result<Self, BrokerError> {
        Self::connect_boxed(config).await
    }

    fn connect_boxed(config: Config) -> BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(async move {
            let cluster_id = with_link(&config, |link| {
                check_properties(link.config())?;
                link.metadata(None)?;
                Ok(link.client().client().fetch_cluster_id(CLUSTER_ID_TIMEOUT))
            })
            .await?;
            Ok(Self { config: Arc::new(config), cluster_id })
        })
    }

    async fn open(
        &self,
        subscription: &Subscription,
        recorder: Option<Recorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        topology::check_names(subscription)?;
        let topics = Topics::look_up(&self.config, subscription).await?;
        let group = topology::group(&self.config, subscription);
        Ok(Box::new(KafkaSource::open(&self.config, topics, &group, subscription, recorder)?))
    }
}

#[async_trait]
impl Broker for Kafka {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn is_always_ordered(&self) -> bool {
        true
    }

    fn identity(&self) -> BrokerIdentity {
        BrokerIdentity::new(PRODUCT, self.cluster_id.iter().map(|id| format!("cluster {id}")).collect())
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
        topology::check(&self.config, subscription).await
    }

    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let mut findings = self.check(subscription).await?;
        findings.extend(topology::hidden_tiers(&self.config, subscription).await);
        Ok(findings)
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        match topology::state(&self.config, &subscription.source).await {
            // A relay also asks for the sources of other services.
            Err(BrokerError::Denied { .. }) => Ok(SourceState::Unknown),
            state => state,
        }
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.open(subscription, None).await
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        self.open(subscription, Some(Recorder::new(recorder))).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Ok(Box::new(KafkaPublisher::open(Arc::clone(&self.config)).await?))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        let to = Destination::new(topology::retry(subscription, after).topic);
        // Its own key, or its lack of one, would spread the replays of one ordering key over the partitions.
        let needs_one_partition = after.is_zero() && ordering_key::recorded(&message.headers).is_some();
        Some(Outgoing::new(if needs_one_partition { to.with_routing_key("0") } else { to }, message))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        topology::dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        topology::check_names(subscription)?;
        let topic = topology::dead_letter_topic(subscription);
        topology::exists(&self.config, &topic).await?;
        // Dead letters are read from the beginning, whatever the subscription's start setting.
        let config = Config { start: Start::Earliest, ..(*self.config).clone() };
        let topics = Topics::new(&*topic, Vec::new());
        let snapshot = Snapshot::take(&config, &topic).await?;
        Ok(snapshot.track(KafkaSource::open(&config, topics, &topic, subscription, None)?))
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        topology::lag(&self.config, subscription).await.map(Some)
    }

    /// Offsets also count aborted records and transaction markers.
    fn has_exact_counts(&self) -> bool {
        false
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        topology::positions(&self.config, subscription).await.map(Progress::Acknowledged)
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
