//! Publishes one row per matching queue, and returns after the commit.

use std::sync::Arc;

use aftercommit_core::driver::QueueTables;
use aftercommit_core::driver::headers::json::{self, TooDeep};
use aftercommit_core::{BoxError, Destination, Message, Outgoing, PublishError, Publisher, Receipt};
use async_trait::async_trait;
use bytes::Bytes;

use crate::settings::Settings;

/// A message with its headers encoded for storage.
#[derive(Debug)]
pub struct Envelope {
    /// The message.
    pub message: Message,
    /// Its headers, if it has any.
    pub headers: Option<String>,
    /// Its native properties, if it has any.
    pub native: Option<String>,
    /// The bytes of its destination, which is stored with it.
    destination_size: usize,
}

impl Envelope {
    /// Encodes the headers.
    ///
    /// # Errors
    /// If they are nested too deeply.
    pub fn new(destination: &Destination, message: Message) -> Result<Self, TooDeep> {
        let headers = json::encode(&message.headers)?;
        let native = json::encode(&message.native)?;
        let destination_size = destination.name.len() + destination.routing_key.len();
        Ok(Self { message, headers, native, destination_size })
    }

    /// The stored size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let message = &self.message;
        let bytes =
            [&message.id, &message.key, &message.body].map(|part| part.as_ref().map_or(0, Bytes::len));
        let texts = [
            &message.event_type,
            &message.schema_version,
            &message.aggregate_id,
            &message.trace_id,
            &message.correlation_id,
            &self.headers,
            &self.native,
        ];
        let texts = texts.map(|text| text.as_ref().map_or(0, String::len));
        self.destination_size + bytes.into_iter().chain(texts).sum::<usize>()
    }
}

/// What became of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routed {
    /// It is stored. Holds the position of the first copy.
    Stored(i64),
    /// No queue is bound to its destination.
    NoRoute,
    /// Its exchange does not exist.
    NoExchange,
}

/// A publisher's access to the tables.
#[async_trait]
pub trait MessageWriter: Send + Sync {
    /// Durably inserts a message into every queue that its destination routes to. Concurrent calls keep their order.
    ///
    /// # Errors
    /// If the tables cannot be used or the [deadline](Settings::publish_deadline) passes, which is unrelated to the message. It may have
    /// been stored.
    ///
    /// # Cancel safety
    /// If cancelled, the message may still be stored.
    async fn write(&self, destination: Destination, envelope: Envelope) -> Result<Routed, BoxError>;

    /// See [`Publisher::queue_tables`].
    fn queue_tables(&self) -> Option<QueueTables>;
}

/// Publishes through a [`MessageWriter`].
pub struct QueuePublisher {
    writer: Arc<dyn MessageWriter>,
    settings: Settings,
}

impl QueuePublisher {
    /// Creates a publisher.
    #[must_use]
    pub const fn new(writer: Arc<dyn MessageWriter>, settings: Settings) -> Self {
        Self { writer, settings }
    }

    fn envelope(&self, destination: &Destination, outgoing: Outgoing) -> Result<Envelope, PublishError> {
        let envelope =
            Envelope::new(destination, outgoing.message).map_err(|TooDeep| PublishError::Refused {
                destination: destination.clone(),
                reason: "the headers are nested too deeply".to_owned(),
                later: false,
            })?;
        let size = envelope.size();
        let max = self.settings.max_message_size;
        if size > max {
            let reason = format!(
                "the message is {size} bytes including headers; the maximum is {max} (max_message_size)"
            );
            return Err(PublishError::TooLarge { destination: destination.clone(), reason });
        }
        Ok(envelope)
    }
}

#[async_trait]
impl Publisher for QueuePublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let destination = message.destination.clone();
        let envelope = self.envelope(&destination, message)?;
        match self.writer.write(destination.clone(), envelope).await {
            Ok(Routed::Stored(position)) => Ok(Receipt::new(destination, Some(position.to_string()))),
            Ok(Routed::NoRoute) => Err(PublishError::Unroutable { destination }),
            Ok(Routed::NoExchange) => {
                let reason =
                    "the exchange does not exist; declare a subscription that reads it (`topics` in a config file)".to_owned();
                Err(PublishError::Refused { destination, reason, later: true })
            }
            Err(error) => {
                Err(PublishError::Unknown { destination, reason: error.to_string(), source: Some(error) })
            }
        }
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(self.settings.max_message_size)
    }

    fn queue_tables(&self) -> Option<QueueTables> {
        self.writer.queue_tables()
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        match self.envelope(&message.destination, message.clone()) {
            Err(error @ PublishError::TooLarge { .. }) => Err(error),
            _ => Ok(()),
        }
    }
}

impl std::fmt::Debug for QueuePublisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueuePublisher").field("settings", &self.settings).finish_non_exhaustive()
    }
}
