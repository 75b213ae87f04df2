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
const PAUSE: Duration = Duration::from_millis(10);
/// How long a topic that seems missing is waited for: it may have been made a moment ago.
const PROPAGATION: Duration = Duration::from_millis(500);
/// What a record takes besides key, headers and body, generously.
const OVERHEAD: usize = 64 * 1024;
/// The highest `message.max.bytes` that the client accepts.
const LARGEST: usize = 1_000_000_000;
/// What the client keeps that is not confirmed, at least.
const QUEUE: usize = 64 << 20;

/// How messages travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Batches {
    /// What is there goes in one batch.
    AsTheyCome,
    /// A batch for each, compressed, so that what fits at all does.
    OfOne,
    /// A batch for each, with the strongest compression that the client has.
    Densest,
}

pub(super) struct Lane {
    settings: ClientConfig,
    look_within: Duration,
    producer: Mutex<Option<Arc<Producer>>>,
}

impl Lane {
    pub(super) fn new(config: &Config, batches: Batches) -> Self {
        let settings = settings(config, batches);
        Self { settings, look_within: config.request_timeout, producer: Mutex::new(None) }
    }

    /// Sends one record and waits for the answer.
    pub(super) async fn send(&self, record: &Prepared, deadline: Instant) -> Result<Delivery, Failure> {
        let since = std::time::Instant::now();
        let (mut looked, mut renewed) = (false, false);
        loop {
            let producer = self.producer().await?;
            let error = match producer.hand_over(record) {
                Ok(answer) => {
                    let answered = tokio::select! {
                        biased;
                        answered = timeout_at(deadline, answer) => answered,
                        () = producer.watch.forgets() => {
                            // Dropped, it cannot send the record later by itself.
                            self.discard(&producer).await;
                            return Err(Failure::Forgotten);
                        }
                    };
                    self.discard_if_fatal(&producer).await;
                    return match answered {
                        Ok(Ok(Ok(sent))) => Ok(sent),
                        Ok(Ok(Err((error, _)))) => {
                            Err(Failure::sent(error, producer.watch.trouble_since(since)))
                        }
                        Ok(Err(_)) => Err(Failure::sent(KafkaError::Canceled, None)),
                        Err(_) => Err(Failure::NoAnswer { why: producer.watch.trouble_since(since) }),
                    };
                }
                Err(error) => error,
            };
            match code(&error) {
                Some(Code::QueueFull) if Instant::now() < deadline => sleep(PAUSE).await,
                Some(code) if is_remembered(code) && !looked => {
                    looked = true;
                    let (topic, within) = (record.topic.clone(), self.look_within);
                    let looking = spawn_blocking(move || producer.look(&topic, within));
                    // Whatever came of it, the client knows by now, or says the same again.
                    let _ = timeout_at(deadline, looking).await;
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
        if let Some(producer) = current.as_ref().filter(|producer| !producer.watch.has_forgotten()) {
            return Ok(Arc::clone(producer));
        }
        let settings = self.settings.clone();
        let made = spawn_blocking(move || Producer::open(&settings)).await;
        let made = made.unwrap_or(Err(KafkaError::Canceled)).map_err(Failure::NotSent)?;
        Ok(Arc::clone(current.insert(Arc::new(made))))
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
const fn is_remembered(code: Code) -> bool {
    matches!(
        code,
        Code::UnknownTopic
            | Code::UnknownTopicOrPartition
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
    )
}

fn settings(config: &Config, batches: Batches) -> ClientConfig {
    let mut client = base(config);
    let deadline = config.publish_deadline.as_millis().to_string();
    let largest = match batches {
        Batches::AsTheyCome => config.max_message_size.saturating_add(OVERHEAD).min(LARGEST),
        // The client compares the size before compression, which the topic's limit says nothing about.
        Batches::OfOne | Batches::Densest => LARGEST,
    };
    let queue = largest.saturating_mul(4).max(QUEUE) / 1024;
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
    if batches == Batches::OfOne {
        client.set("batch.num.messages", "1");
        if config.compression == Compression::None {
            client.set("compression.type", Compression::Gzip.as_str());
        }
    }
    if batches == Batches::Densest {
        client.set("batch.num.messages", "1");
        client.set("compression.type", Compression::Zstd.as_str()).set("compression.level", "12");
    }
    client
}
