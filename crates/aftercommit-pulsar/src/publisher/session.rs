//! One connection and producer, until the first of them ends.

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
use crate::topology::{self, Topic};

/// How often the library asks a connection whether it is still there.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The library gives a message up after us.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

pub(super) struct Session {
    producer: Producer<ResendGuard>,
    pub(super) closed: CancellationToken,
}

/// A message that was handed over.
pub(super) struct Sent {
    pub(super) receipt: SendFuture,
    /// The session is over: there will be no receipt.
    pub(super) closed: CancellationToken,
}

impl Session {
    /// Looks for the topic first: the broker would make one for a producer.
    pub(super) async fn open(config: &Config, topic: &Topic, deadline: Instant) -> Result<Self, Failure> {
        let opening = async {
            if topology::partitions(config, topic).await.map_err(Failure::Connect)?.is_none() {
                return Err(Failure::missing());
            }
            let guard = ResendGuard::default();
            let extended =
                Config { request_timeout: config.publish_deadline + TIMEOUT_MARGIN, ..config.clone() };
            let client = client::open(&extended, guard.clone(), KEEP_ALIVE).await;
            let client = client.map_err(Failure::Connect)?;
            let producer = client.producer().with_topic(topic.to_string()).with_options(options(config));
            let producer = producer.build().await.map_err(Failure::OpenProducer)?;
            guard.arm();
            Ok(Self { producer, closed: guard.tripped })
        };
        timeout_at(deadline, opening).await.unwrap_or_else(|_| Err(Failure::timed_out(None)))
    }

    /// Hands a message over. `None`: it was not sent and will not be, since the session is over.
    pub(super) async fn send(&mut self, message: Message, deadline: Instant) -> Option<Sent> {
        let queued = tokio::select! {
            biased;
            () = self.closed.cancelled() => None,
            queued = self.producer.send_non_blocking(message) => queued.ok(),
            // The connection takes nothing.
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
        // Who waits for a receipt waits in vain.
        self.closed.cancel();
    }
}

/// Not in batches: one refused message would take the others of its batch along, and members of a batch are settled together.
fn options(config: &Config) -> ProducerOptions {
    let compression = match config.compression {
        Compression::None => None,
        Compression::Lz4 => Some(Method::Lz4(CompressionLz4::default())),
        Compression::Zlib => Some(Method::Zlib(CompressionZlib::default())),
        Compression::Zstd => Some(Method::Zstd(CompressionZstd::default())),
    };
    ProducerOptions { compression, block_queue_if_full: true, ..ProducerOptions::default() }
}

/// Whether it may be tried again before the deadline.
pub(super) fn is_transient(failure: &Failure) -> bool {
    match failure {
        Failure::Connect(error) => BrokerError::is_retryable(error),
        Failure::OpenProducer(error) => crate::error::kind(error) == crate::error::Kind::Unreachable,
        _ => false,
    }
}
