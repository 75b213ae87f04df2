//! A producer that is created on first use and replaced when it fails.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::ConfigError;
use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::future_producer::{Delivery, DeliveryFuture};
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Mutex;
use tokio::task::{spawn_blocking, unconstrained};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::outcome::Failure;
use super::producer::Producer;
use crate::client::context::ClientEvents;
use crate::client::{STATISTICS, base};
use crate::config::{Compression, Config};
use crate::error::{code, reason};
use crate::message::Prepared;

const QUEUE_FULL_BACKOFF: Duration = Duration::from_millis(10);
/// How long to wait for a topic that appears missing, in case it was just created.
const PROPAGATION: Duration = Duration::from_millis(500);
/// A generous bound on a record's size beyond key, headers and body.
const OVERHEAD: usize = 64 * 1024;
/// The highest `message.max.bytes` that the client accepts.
const MAX_MESSAGE_BYTES: usize = 1_000_000_000;
/// The minimum capacity of the client's queue of unacknowledged records.
const MIN_QUEUE_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Batching {
    /// Queued records share a batch.
    Shared,
    /// One record per batch, compressed so that it fits if it can.
    Single,
    /// One record per batch, with the client's strongest compression.
    Densest,
}

pub(super) struct Lane {
    config: Config,
    batching: Batching,
    producer: Mutex<Option<Arc<Producer>>>,
}

impl Lane {
    pub(super) fn new(config: &Config, batching: Batching) -> Self {
        Self { config: config.clone(), batching, producer: Mutex::new(None) }
    }

    /// Sends one record and waits for its delivery report.
    pub(super) async fn send(&self, record: &Prepared, deadline: Instant) -> Result<Delivery, Failure> {
        let since = std::time::Instant::now();
        let (mut refreshed, mut renewed) = (false, false);
        loop {
            let (producer, enqueued) = self.enqueue(record, deadline).await?;
            let error = match enqueued {
                Ok(report) => {
                    let reported = tokio::select! {
                        biased;
                        reported = timeout_at(deadline, report) => reported,
                        () = producer.events.brokers_lost() => {
                            // Dropping the producer keeps it from sending the record later.
                            self.discard(&producer).await;
                            return Err(Failure::BrokersLost);
                        }
                    };
                    if !matches!(reported, Ok(Ok(Ok(_)))) {
                        self.discard_if_fatal(&producer).await;
                    }
                    return match reported {
                        Ok(Ok(Ok(sent))) => Ok(sent),
                        Ok(Ok(Err((error, _)))) => {
                            Err(Failure::sent(error, producer.events.error_since(since)))
                        }
                        Ok(Err(_)) => Err(Failure::sent(KafkaError::Canceled, None)),
                        Err(_) => Err(Failure::TimedOut { cause: producer.events.error_since(since) }),
                    };
                }
                Err(error) => error,
            };
            match code(&error) {
                Some(code) if is_from_cached_metadata(code) && !refreshed => {
                    refreshed = true;
                    let (topic, timeout) = (record.topic.clone(), self.config.request_timeout);
                    let refresh = spawn_blocking(move || producer.refresh_metadata(&topic, timeout));
                    // Whatever the result, the next attempt either succeeds or reports the same error.
                    let _ = timeout_at(deadline, refresh).await;
                }
                Some(Code::Fatal) if !renewed => {
                    renewed = true;
                    self.discard_if_fatal(&producer).await;
                }
                _ => return Err(Failure::NotSent(error)),
            }
        }
    }

    /// Waits for room in the client's queue under a fair lock, so that a later record cannot overtake this one.
    async fn enqueue(
        &self,
        record: &Prepared,
        deadline: Instant,
    ) -> Result<(Arc<Producer>, Result<DeliveryFuture, KafkaError>), Failure> {
        // A task that has used up its budget would otherwise yield first, and lose its place.
        let mut current = unconstrained(self.producer.lock()).await;
        loop {
            let producer = self.producer(&mut current).await?;
            match producer.enqueue(record) {
                Err(error) if code(&error) == Some(Code::QueueFull) && Instant::now() < deadline => {
                    sleep(QUEUE_FULL_BACKOFF).await;
                }
                enqueued => return Ok((producer, enqueued)),
            }
        }
    }

    async fn producer(&self, current: &mut Option<Arc<Producer>>) -> Result<Arc<Producer>, Failure> {
        if let Some(producer) = current.as_ref().filter(|producer| !producer.events.has_lost_brokers()) {
            return Ok(Arc::clone(producer));
        }
        let (settings, events) = (settings(&self.config, self.batching), ClientEvents::new(&self.config));
        let created = spawn_blocking(move || Producer::open(&settings, events)).await;
        let created = created.unwrap_or(Err(KafkaError::Canceled)).map_err(Failure::NotSent)?;
        Ok(Arc::clone(current.insert(Arc::new(created))))
    }

    /// A producer stops for good after an error that could duplicate or reorder records.
    async fn discard_if_fatal(&self, producer: &Arc<Producer>) {
        let Some(reason) = producer.fatal() else { return };
        if self.discard(producer).await {
            warn!(reason, "replacing the producer after a fatal error");
        }
    }

    /// Makes the next publish create a new producer. Returns whether this one was still current.
    async fn discard(&self, producer: &Arc<Producer>) -> bool {
        let mut current = self.producer.lock().await;
        current.take_if(|known| Arc::ptr_eq(known, producer)).is_some()
    }
}

/// Whether the error comes from the client's metadata cache, which may be stale.
const fn is_from_cached_metadata(code: Code) -> bool {
    matches!(
        code,
        Code::UnknownTopic
            | Code::UnknownTopicOrPartition
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
    )
}

/// Fails if no producer can be created with the properties, which would otherwise show only at the first retry or dead
/// letter. Blocks for a few milliseconds.
pub(crate) fn check_properties(config: &Config) -> Result<(), ConfigError> {
    if config.properties.names().next().is_none() {
        return Ok(());
    }
    let mut unconnected = settings(config, Batching::Shared);
    unconnected.remove("bootstrap.servers");
    Producer::open(&unconnected, ClientEvents::new(config)).map(drop).map_err(|error| ConfigError::Invalid {
        what: "a librdkafka property",
        reason: format!(
            "nothing could be published, retried or dead-lettered: {}; change or remove it",
            reason(&error)
        ),
    })
}

fn settings(config: &Config, batching: Batching) -> ClientConfig {
    let mut client = base(config);
    let deadline = config.publish_deadline.as_millis().to_string();
    let largest = match batching {
        Batching::Shared => config.max_message_size.saturating_add(OVERHEAD).min(MAX_MESSAGE_BYTES),
        // The client checks the size before compression, whereas the topic's limit applies after it.
        Batching::Single | Batching::Densest => MAX_MESSAGE_BYTES,
    };
    let queue = largest.saturating_mul(4).max(MIN_QUEUE_BYTES) / 1024;
    client
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("linger.ms", "0")
        .set(STATISTICS.0, STATISTICS.1)
        .set("delivery.timeout.ms", deadline)
        // Maps keys to the same partitions as the Java clients.
        .set("partitioner", "murmur2_random")
        .set("message.max.bytes", largest.to_string())
        .set("queue.buffering.max.kbytes", queue.min(2_147_483_647).to_string())
        .set("topic.metadata.propagation.max.ms", PROPAGATION.as_millis().to_string())
        .set("compression.type", config.compression.as_str());
    config.properties.apply(&mut client);
    if batching == Batching::Single {
        client.set("batch.num.messages", "1");
        if config.compression == Compression::None {
            client.set("compression.type", Compression::Gzip.as_str());
        }
    }
    if batching == Batching::Densest {
        client.set("batch.num.messages", "1");
        client.set("compression.type", Compression::Zstd.as_str()).set("compression.level", "12");
    }
    client
}
