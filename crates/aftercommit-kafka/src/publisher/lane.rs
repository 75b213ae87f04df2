//! One producer after the other, with the same settings.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::future_producer::Delivery;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::outcome::Failure;
use super::producer::Producer;
use crate::client::{STATISTICS, base};
use crate::config::{Compression, Config};
use crate::error::code;
use crate::message::Prepared;

/// Between two tries to hand a record to a client whose queue is full.
const QUEUE_FULL_BACKOFF: Duration = Duration::from_millis(10);
/// How long a topic that seems missing is waited for: it may have been made a moment ago.
const PROPAGATION: Duration = Duration::from_millis(500);
/// What a record takes besides key, headers and body, generously.
const OVERHEAD: usize = 64 * 1024;
/// The highest `message.max.bytes` that the client accepts.
const MAX_MESSAGE_BYTES: usize = 1_000_000_000;
/// What the client keeps that is not confirmed, at least.
const MIN_QUEUE_BYTES: usize = 64 << 20;

/// How messages travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Batching {
    /// What is there goes in one batch.
    Shared,
    /// A batch for each, compressed, so that what fits at all does.
    Single,
    /// A batch for each, with the strongest compression that the client has.
    Densest,
}

pub(super) struct Lane {
    settings: ClientConfig,
    request_timeout: Duration,
    producer: Mutex<Option<Arc<Producer>>>,
}

impl Lane {
    pub(super) fn new(config: &Config, batching: Batching) -> Self {
        let settings = settings(config, batching);
        Self { settings, request_timeout: config.request_timeout, producer: Mutex::new(None) }
    }

    /// Sends one record and waits for the answer.
    pub(super) async fn send(&self, record: &Prepared, deadline: Instant) -> Result<Delivery, Failure> {
        let since = std::time::Instant::now();
        let (mut refreshed, mut renewed) = (false, false);
        loop {
            let producer = self.producer().await?;
            let error = match producer.enqueue(record) {
                Ok(answer) => {
                    let answered = tokio::select! {
                        biased;
                        answered = timeout_at(deadline, answer) => answered,
                        () = producer.events.brokers_lost() => {
                            // Dropped, it cannot send the record later by itself.
                            self.discard(&producer).await;
                            return Err(Failure::BrokersLost);
                        }
                    };
                    self.discard_if_fatal(&producer).await;
                    return match answered {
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
                Some(Code::QueueFull) if Instant::now() < deadline => sleep(QUEUE_FULL_BACKOFF).await,
                Some(code) if is_from_cached_metadata(code) && !refreshed => {
                    refreshed = true;
                    let (topic, timeout) = (record.topic.clone(), self.request_timeout);
                    let refresh = spawn_blocking(move || producer.refresh_metadata(&topic, timeout));
                    // Whatever came of it, the client knows by now, or says the same again.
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

    async fn producer(&self) -> Result<Arc<Producer>, Failure> {
        let mut current = self.producer.lock().await;
        if let Some(producer) = current.as_ref().filter(|producer| !producer.events.has_lost_brokers()) {
            return Ok(Arc::clone(producer));
        }
        let settings = self.settings.clone();
        let created = spawn_blocking(move || Producer::open(&settings)).await;
        let created = created.unwrap_or(Err(KafkaError::Canceled)).map_err(Failure::NotSent)?;
        Ok(Arc::clone(current.insert(Arc::new(created))))
    }

    /// A client that met an error by which it could send twice or out of order sends nothing any more.
    async fn discard_if_fatal(&self, producer: &Arc<Producer>) {
        let Some(reason) = producer.fatal() else { return };
        if self.discard(producer).await {
            warn!(reason, "the producer is replaced");
        }
    }

    /// Lets the next publish open another client. Answers whether this one was still in use.
    async fn discard(&self, producer: &Arc<Producer>) -> bool {
        let mut current = self.producer.lock().await;
        current.take_if(|known| Arc::ptr_eq(known, producer)).is_some()
    }
}

/// What the client says of a topic by what it knew when it last looked, which may be long ago.
const fn is_from_cached_metadata(code: Code) -> bool {
    matches!(
        code,
        Code::UnknownTopic
            | Code::UnknownTopicOrPartition
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
    )
}

fn settings(config: &Config, batching: Batching) -> ClientConfig {
    let mut client = base(config);
    let deadline = config.publish_deadline.as_millis().to_string();
    let largest = match batching {
        Batching::Shared => config.max_message_size.saturating_add(OVERHEAD).min(MAX_MESSAGE_BYTES),
        // The client compares the size before compression, which the topic's limit says nothing about.
        Batching::Single | Batching::Densest => MAX_MESSAGE_BYTES,
    };
    let queue = largest.saturating_mul(4).max(MIN_QUEUE_BYTES) / 1024;
    client
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("linger.ms", "0")
        .set(STATISTICS.0, STATISTICS.1)
        .set("delivery.timeout.ms", deadline)
        // The same partition for a key as the Java clients choose.
        .set("partitioner", "murmur2_random")
        .set("message.max.bytes", largest.to_string())
        .set("queue.buffering.max.kbytes", queue.min(2_147_483_647).to_string())
        .set("topic.metadata.propagation.max.ms", PROPAGATION.as_millis().to_string())
        .set("compression.type", config.compression.as_str());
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
