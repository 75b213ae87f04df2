//! One connection and its producer. The session ends when either closes.

use std::time::Duration;

use aftercommit_core::BrokerError;
use pulsar::compression::{Compression as Method, CompressionLz4, CompressionZlib, CompressionZstd};
use pulsar::producer::{Message, SendFuture};
use pulsar::{Producer, ProducerOptions};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::outcome::Failure;
use super::resend_guard::ResendGuard;
use crate::client;
use crate::config::{Compression, Config};
use crate::topic::Topic;
use crate::topology;

/// The library's ping interval.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Makes the library's own timeout expire after the publish deadline.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

pub(super) struct Session {
    producer: Producer<ResendGuard>,
    pub(super) closed: CancellationToken,
}

/// A message that the library has accepted for sending.
pub(super) struct Sent {
    pub(super) receipt: SendFuture,
    /// Cancelled when the session ends, after which no receipt arrives.
    pub(super) closed: CancellationToken,
}

impl Session {
    /// Checks that the topic exists just before opening the producer, for which the broker would create it.
    pub(super) async fn open(config: &Config, topic: &Topic, deadline: Instant) -> Result<Self, Failure> {
        let opening = async {
            let guard = ResendGuard::default();
            let extended =
                Config { request_timeout: config.publish_deadline + TIMEOUT_MARGIN, ..config.clone() };
            let client = client::open(&extended, guard.clone(), KEEP_ALIVE).await;
            if topology::partitions(config, topic).await.map_err(Failure::Connect)?.is_none() {
                return Err(Failure::missing());
            }
            // The REST API's error comes first, because only it says why a token is rejected.
            let client = client.map_err(Failure::Connect)?;
            let producer = client.producer().with_topic(topic.to_string()).with_options(options(config));
            let producer = producer.build().await.map_err(Failure::OpenProducer)?;
            guard.arm();
            Ok(Self { producer, closed: guard.tripped })
        };
        timeout_at(deadline, opening).await.unwrap_or_else(|_| Err(Failure::timed_out(None)))
    }

    /// Passes a message to the library. `None` means that the session has ended and the message will not be sent.
    pub(super) async fn send(&mut self, message: Message, deadline: Instant) -> Option<Sent> {
        let queued = tokio::select! {
            biased;
            () = self.closed.cancelled() => None,
            queued = self.producer.send_non_blocking(message) => queued.ok(),
            // The connection is stalled.
            () = sleep_until(deadline) => None,
        };
        if queued.is_none() {
            self.closed.cancel();
        }
        Some(Sent { receipt: queued?, closed: self.closed.clone() })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Wakes the callers that wait for a receipt.
        self.closed.cancel();
    }
}

/// Batching stays off: one rejected message would fail its whole batch, and consumers can acknowledge only whole
/// batches.
fn options(config: &Config) -> ProducerOptions {
    let compression = match config.compression {
        Compression::None => None,
        Compression::Lz4 => Some(Method::Lz4(CompressionLz4::default())),
        Compression::Zlib => Some(Method::Zlib(CompressionZlib::default())),
        Compression::Zstd => Some(Method::Zstd(CompressionZstd::default())),
    };
    ProducerOptions { compression, block_queue_if_full: true, ..ProducerOptions::default() }
}

/// Whether the failure is worth retrying before the deadline.
pub(super) fn is_transient(failure: &Failure) -> bool {
    match failure {
        Failure::Connect(error) => BrokerError::is_retryable(error),
        Failure::OpenProducer(error) => crate::error::kind(error) == crate::error::Kind::Unreachable,
        _ => false,
    }
}
