//! Publishing with broker confirmation.

use async_trait::async_trait;

use crate::BoxError;
use crate::message::Message;
use crate::queue_tables::QueueTables;

/// A destination displays this many bytes of its name, and of its routing key. No broker with a limit accepts more.
const MAX_DISPLAYED: usize = 256;

/// Publishes messages and waits for the broker to confirm them.
///
/// # Contract
/// - **`Ok` means confirmed.** The broker stored the message durably and routed it to at least one destination. A
///   written frame, a queued record or a timeout is not `Ok`. Whether it reached the *right* queue is a matter for
///   [`Broker::check`](crate::Broker::check).
/// - **Results are matched to calls.** Each concurrent publish gets its own result. Returned messages are matched by a
///   nonce header, because ids may repeat or be absent.
/// - **Sent in order.** If one task starts publishes with the same destination and key, they are sent in that order, where
///   the destination keeps an order. One that fails, or that the client has to resend, can be overtaken. Copies for retry and
///   dead-letter topics are exempt.
/// - **Bounded.** A publish that exceeds the publisher's timeout returns [`PublishError::Unknown`].
/// - **No hidden retry.** One call stores at most one copy, as far as the broker can tell. A client may resend only if
///   the broker deduplicates the copy.
/// - **Failures are isolated.** If the broker closes a channel because of one message, the other publishes in flight
///   return `Unknown`, and the publisher remains usable.
#[async_trait]
pub trait Publisher: Send + Sync {
    /// Publishes one message and waits for its confirmation. May be called concurrently.
    ///
    /// # Errors
    /// [`PublishError`]. The message may have been stored only if the error is `Unknown`.
    ///
    /// # Cancel safety
    /// If cancelled, the message may or may not have been published.
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError>;

    /// Publishes messages without waiting for each confirmation, if the broker then stores them in order and none after one that
    /// it fails to store. Returns a result for each. Otherwise, as by default, publishes nothing and returns `None`.
    ///
    /// # Cancel safety
    /// If cancelled, the first messages or all may have been published.
    async fn publish_in_order(&self, messages: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
        let _ = messages;
        None
    }

    /// Checks a message against the size limits that the client knows, without publishing it. The default knows none.
    /// `Ok` is no guarantee: the broker may have a lower limit, or refuse the message for another reason.
    ///
    /// # Errors
    /// [`PublishError::TooLarge`] if [`publish`](Self::publish) would return it without sending the message.
    ///
    /// # Cancel safety
    /// Cancel safe.
    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        let _ = message;
        Ok(())
    }

    /// A size in bytes above which it refuses every body. A relay fails an event that is far larger without reading it. The default
    /// knows no such size.
    fn max_message_size(&self) -> Option<usize> {
        None
    }

    /// The tables into which it inserts, so that an outbox in the same database can insert its events itself. That bypasses
    /// [`publish`](Self::publish), so a wrapper returns `None`, as the default does.
    fn queue_tables(&self) -> Option<QueueTables> {
        None
    }
}

/// Where a message is published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Destination {
    /// Exchange, topic or queue table. On RabbitMQ the empty name is the default exchange, which
    /// routes to the queue that the routing key names.
    pub name: String,
    /// The routing key, if the broker has routing keys.
    pub routing_key: String,
}

impl Destination {
    /// Creates a destination without a routing key.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), routing_key: String::new() }
    }

    /// Sets the routing key.
    #[must_use]
    pub fn with_routing_key(mut self, routing_key: impl Into<String>) -> Self {
        self.routing_key = routing_key.into();
        self
    }
}

impl std::fmt::Display for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", shortened(&self.name))?;
        if self.routing_key.is_empty() {
            return Ok(());
        }
        write!(f, "/{}", shortened(&self.routing_key))
    }
}

/// A producer can write a name of any length, and every error about its event quotes it.
pub(crate) fn shortened(name: &str) -> impl std::fmt::Display {
    let start = &name[..name.floor_char_boundary(MAX_DISPLAYED)];
    let mark = if start.len() < name.len() { "…" } else { "" };
    std::fmt::from_fn(move |f| write!(f, "{start}{mark}"))
}

/// A message to publish and its destination.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outgoing {
    /// The destination.
    pub destination: Destination,
    /// The message. [`Message::origin`] and [`Message::commands`] are not sent.
    pub message: Message,
}

impl Outgoing {
    /// Addresses a message to a destination.
    #[must_use]
    pub const fn new(destination: Destination, message: Message) -> Self {
        Self { destination, message }
    }
}

/// The broker's confirmation of a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Where the message was published.
    pub destination: Destination,
    /// Its position there, if the broker reports one: `partition/offset` or an entry id.
    pub position: Option<String>,
}

impl Receipt {
    /// Creates a receipt.
    #[must_use]
    pub const fn new(destination: Destination, position: Option<String>) -> Self {
        Self { destination, position }
    }
}

/// Why a publish was not confirmed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The broker refused the message: negative confirm, missing exchange or topic, no permission or invalid key.
    #[error("the broker refused the message for {destination}: {reason}")]
    Refused {
        /// The intended destination.
        destination: Destination,
        /// The broker's reason, or the client-side check that failed.
        reason: String,
        /// Whether the same message may be accepted later, as with a full queue or a missing exchange.
        later: bool,
    },
    /// No queue is bound to the destination, so the message was not stored.
    #[error("no queue is bound for {destination}")]
    Unroutable {
        /// The intended destination.
        destination: Destination,
    },
    /// The message exceeds a size limit and was not stored. Retrying will not help.
    #[error("the message for {destination} is too large: {reason}")]
    TooLarge {
        /// The intended destination.
        destination: Destination,
        /// Size and limit.
        reason: String,
    },
    /// The connection ended or the publish timed out, so the message may or may not be stored. Resend it with the same
    /// id.
    #[error("no confirmation from the broker for {destination}: {reason}")]
    Unknown {
        /// The intended destination.
        destination: Destination,
        /// What ended the wait.
        reason: String,
        /// The client's error, if there was one.
        #[source]
        source: Option<BoxError>,
    },
}

impl PublishError {
    /// Returns `true` unless the message is [too large](Self::TooLarge) or was refused permanently.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { later, .. } => *later,
            Self::TooLarge { .. } => false,
            Self::Unroutable { .. } | Self::Unknown { .. } => true,
        }
    }
}
