//! A topic subscription that reconnects automatically.

mod arrival;
mod barrier;
pub(crate) mod buffer;
mod chunk_recovery;
mod chunks;
mod entries;
mod flush_schedule;
mod generation;
mod health;
mod nulls;
mod order;
mod partitions;
mod permits;
mod session;
mod spec;
mod standby;
mod supervisor;
mod unreadable;
mod watermark;
mod window;

use std::sync::Arc;

use aftercommit_core::{
    Backlog, Batch, BrokerError, Capabilities, Delay, Hint, Order, Settled, Signal, Source, SourceError,
};
use async_trait::async_trait;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::{Config, SubscriptionType};
use crate::error::PRODUCT;
use crate::topology::{self, Location};
use buffer::DeliveryBuffer;
use health::SourceHealth;
use partitions::PartitionSupervisors;
use spec::SubscriptionSpec;

/// The default maximum number of unsettled deliveries.
const PREFETCH: u16 = 200;

/// A topic to read, with its subscription and subscription type.
#[derive(Clone, Debug)]
pub(crate) struct TopicSpec {
    pub(crate) place: Location,
    pub(crate) kind: SubscriptionType,
    /// Read only while it exists and is accessible: the retry topic of a consumer whose failures are in the database.
    pub(crate) is_optional: bool,
}

/// The deliveries to one consumer from a topic and, optionally, its retry topic.
pub(crate) struct PulsarSource {
    buffer: Arc<DeliveryBuffer>,
    signal: Signal,
    kind: SubscriptionType,
    has_positions: bool,
    /// The topic, if there is no secondary one.
    sole_topic: Option<Location>,
    config: Arc<Config>,
    supervisors: JoinHandle<Result<(), String>>,
    stop: DropGuard,
}

impl PulsarSource {
    /// Subscribes. The first attempt is not retried.
    pub(crate) async fn open(
        config: Arc<Config>,
        topic: TopicSpec,
        secondary: Option<TopicSpec>,
        prefetch: Option<u16>,
        memory_budget: Option<usize>,
    ) -> Result<Self, BrokerError> {
        let prefetch = usize::from(prefetch.unwrap_or(PREFETCH));
        let buffer = Arc::new(DeliveryBuffer::new(prefetch, config.longest_hold, memory_budget));
        let signal = Signal::new("source", "subscribing");
        let health = Arc::new(SourceHealth::new(signal.clone()));
        let stop = CancellationToken::new();
        // Must be unique, because brokers assign keys and partitions by consumer name.
        let consumer = format!("{}-{:016x}", config.name, rand::random::<u64>());
        let subscribed = |topic_spec: TopicSpec| SubscriptionSpec {
            config: Arc::clone(&config),
            source: topic_spec.place.name.into(),
            topic: topic_spec.place.topic,
            subscription: topic_spec.place.subscription,
            kind: topic_spec.kind,
            is_optional: topic_spec.is_optional,
            consumer: consumer.clone(),
            permits: 1,
            partitions: 1,
        };
        let (kind, has_positions) = (topic.kind, topic.place.topic.is_persistent());
        let sole_topic = secondary.is_none().then(|| topic.place.clone());
        let (spec, secondary) = (subscribed(topic), secondary.map(subscribed));
        let supervisors = PartitionSupervisors::open(
            spec,
            secondary,
            Arc::clone(&buffer),
            Arc::clone(&health),
            stop.clone(),
        )
        .await?;
        health.refresh();
        let supervisors = tokio::spawn(supervisors.run());
        Ok(Self {
            buffer,
            signal,
            kind,
            has_positions,
            sole_topic,
            config,
            supervisors,
            stop: stop.drop_guard(),
        })
    }
}

#[async_trait]
impl Source for PulsarSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(PRODUCT, self.buffer.prefetch());
        capabilities.settled = Settled::Confirmed;
        capabilities.hint = Hint::FirstTime;
        capabilities.order = match self.kind {
            SubscriptionType::Shared => Order::None,
            SubscriptionType::KeyShared | SubscriptionType::Failover | SubscriptionType::Exclusive => {
                Order::PerKey
            }
        };
        capabilities.delay = Delay::Held { longest: self.buffer.longest() };
        capabilities.memory_budget = self.buffer.budget().bytes();
        capabilities.has_positions = self.has_positions;
        capabilities
    }

    fn health(&self) -> Signal {
        self.signal.clone()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        let deliveries = self.buffer.take(max.max(1)).await?;
        // `take` returns at least one delivery.
        Batch::new(deliveries).ok_or(SourceError::Closed)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        let Some(Location { topic, subscription, .. }) = &self.sole_topic else {
            return Ok(Backlog::Unknown);
        };
        // A count, not the last message id: a Shared subscription delivers out of order, and the last entry may be acknowledged.
        let entries = topology::backlog(&self.config, topic, subscription).await.map_err(|error| {
            let what = format!("failed to read the backlog of {}", topic.place());
            SourceError::Backend { what, source: Some(Box::new(error)) }
        })?;
        Ok(if self.buffer.has_returned(entries) { Backlog::Drained } else { Backlog::Remaining })
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        let Self { config, mut supervisors, stop, signal, buffer, .. } = *self;
        drop(stop);
        let within = config.close_within;
        let failed = |what: String| SourceError::Backend { what, source: None };
        match timeout(within, &mut supervisors).await {
            Ok(Ok(ended)) => ended
                .map_err(|reason| failed(format!("the last acknowledgements were not confirmed: {reason}"))),
            Ok(Err(error)) => {
                let what = "its supervisor task panicked or was cancelled".to_owned();
                Err(SourceError::Backend { what, source: Some(Box::new(error)) })
            }
            Err(_) => {
                supervisors.abort();
                buffer.end_all();
                signal.set_down("closed");
                Err(failed(format!("it did not close within {within:?}")))
            }
        }
    }
}
