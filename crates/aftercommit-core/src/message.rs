//! The broker-independent message type.

pub mod json;

use std::any::Any;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use time::OffsetDateTime;

use crate::failure::Failure;
use crate::headers::{HeaderValue, Headers};
use crate::identity::message_id::MessageId;

/// The [native](Message::native) property in which a source states why it could not decode a body. Such a message is poison.
pub const UNREADABLE: &str = "unreadable";

/// Where a message came from, in the broker's own terms. Used for diagnostics, replay and position ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Where it was published to: exchange, topic or queue table.
    pub destination: String,
    /// The routing key it was published with, if the broker has routing keys.
    pub routing_key: Option<String>,
    /// Its position in the source, if any: `partition/offset`, an entry id or a row id.
    pub position: Option<String>,
}

impl Origin {
    /// Creates an origin without a routing key or position.
    #[must_use]
    pub fn new(destination: impl Into<String>) -> Self {
        Self { destination: destination.into(), ..Self::default() }
    }
}

/// A broker-independent message.
///
/// Each broker crate documents how it maps native properties to these fields. A field is `None` if the message does
/// not carry it. Body, key and application headers are preserved byte for byte.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Message {
    /// The broker's native id, unvalidated. If there is none, a handler finds the id that the
    /// [`IdPolicy`](crate::IdPolicy) read elsewhere. See [`resolved_id`](Self::resolved_id).
    pub id: Option<Bytes>,
    /// What kind of event this is, such as `order.created`.
    pub event_type: Option<String>,
    /// The version of the body's schema. Integers of any width are formatted in decimal.
    pub schema_version: Option<String>,
    /// The entity that the event is about.
    pub aggregate_id: Option<String>,
    /// The trace this message belongs to.
    pub trace_id: Option<String>,
    /// The conversation this message belongs to.
    pub correlation_id: Option<String>,
    /// When the event occurred, according to the producer.
    pub occurred_at: Option<OffsetDateTime>,
    /// When it was first published, on brokers whose positions can repeat. Publishers ignore it.
    pub published_at: Option<OffsetDateTime>,
    /// The ordering key. Messages of one key never overtake each other inside a process.
    pub key: Option<Bytes>,
    /// The producer's headers. Envelope fields that arrived as headers also remain here, so republishing is lossless.
    pub headers: Headers,
    /// Other native properties, such as `content_type` or `priority`, under the broker's names. A publisher for the
    /// same kind of broker restores them; others ignore them.
    pub native: Headers,
    /// Fields that a broker acts on, such as `x-death`, `CC` or `expiration`. They are removed from the headers on
    /// receipt, shown in diagnostics and never republished.
    pub commands: Headers,
    /// The body. `None` is a tombstone, as distinct from an empty body.
    pub body: Option<Bytes>,
    /// Where the message came from.
    pub origin: Origin,
    /// See [`set_origins`](crate::identity::position::set_origins).
    pub(crate) id_origins: Vec<Origin>,
    resolved_id: Option<MessageId>,
    decoded: Decoded,
    stand_in: OnceLock<MessageId>,
}

impl Message {
    /// Creates a message with only a body.
    #[must_use]
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::default() }
    }

    /// Sets the native id from a `&String`, or from anything that converts into [`Bytes`].
    #[must_use]
    pub fn with_id(mut self, id: impl IntoId<dyn IdKind<Of = impl Sized>>) -> Self {
        self.id = Some(id.into_id());
        self
    }

    /// Sets the schema version.
    #[must_use]
    pub fn with_schema_version(self, version: impl Display) -> Self {
        Self { schema_version: Some(version.to_string()), ..self }
    }

    /// Sets the aggregate id.
    #[must_use]
    pub fn with_aggregate_id(self, id: impl Display) -> Self {
        Self { aggregate_id: Some(id.to_string()), ..self }
    }

    /// Sets the event type.
    #[must_use]
    pub fn with_type(mut self, event_type: impl Into<String>) -> Self {
        self.event_type = Some(event_type.into());
        self
    }

    /// Sets the ordering key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the id that [`resolved_id`](Self::resolved_id) returns. The consumer does this, and so can a handler's tests.
    #[must_use]
    pub fn with_resolved_id(mut self, id: MessageId) -> Self {
        self.resolved_id = Some(id);
        self
    }

    /// Returns the id under which the inbox records this message, whatever the [`IdPolicy`](crate::IdPolicy).
    ///
    /// In a handler it is always `Some`. Elsewhere it is the native id, if that is valid.
    #[must_use]
    pub fn resolved_id(&self) -> Option<MessageId> {
        self.resolved_id.clone().or_else(|| MessageId::from_bytes(self.id.as_deref()?).ok())
    }

    /// Returns the size of the body, key and headers in bytes, which counts against a [memory budget](crate::driver::budget).
    #[must_use]
    pub fn size(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        len(&self.body) + len(&self.key) + size_of_headers(&self.headers)
    }

    /// Returns the generated id of a message that has none, calling `make` the first time. The id is stable while the
    /// message stays in memory, including across redeliveries from the client.
    pub fn stand_in_id(&self, make: impl FnOnce() -> MessageId) -> &MessageId {
        self.stand_in.get_or_init(make)
    }

    /// Decodes the body and caches the value, so the handler reuses what the consumer decoded before claiming.
    ///
    /// Only the first type is cached; a call with another `T` decodes again.
    ///
    /// # Errors
    /// Returns the error of `decode`, which is not cached.
    pub fn decode_once<T, F>(&self, decode: F) -> Result<Arc<T>, Failure>
    where
        T: Send + Sync + 'static,
        F: FnOnce(&Self) -> Result<T, Failure>,
    {
        if let Some(known) = self.decoded.0.get()
            && let Ok(value) = Arc::clone(known).downcast::<T>()
        {
            return Ok(value);
        }
        let value = Arc::new(decode(self)?);
        // If another type is already cached, this one is decoded on every call.
        let _ = self.decoded.0.set(Arc::clone(&value) as Arc<dyn Any + Send + Sync>);
        Ok(value)
    }
}

/// An argument of [`Message::with_id`]. `Kind` is inferred, and only keeps the implementations apart.
#[diagnostic::on_unimplemented(
    note = "pass a `String`, a `&String`, a literal or bytes; convert other ids with `.to_string()`"
)]
pub trait IntoId<Kind: ?Sized> {
    /// Returns the id's bytes.
    fn into_id(self) -> Bytes;
}

/// Lets `with_id` infer its kind without a named type parameter: `impl Trait` can be nested only as an associated type.
#[doc(hidden)]
pub trait IdKind {
    type Of;
}

impl<T: Into<Bytes>> IntoId<dyn IdKind<Of = Bytes>> for T {
    fn into_id(self) -> Bytes {
        self.into()
    }
}

impl IntoId<dyn IdKind<Of = String>> for &String {
    fn into_id(self) -> Bytes {
        self.clone().into()
    }
}

fn size_of_headers(headers: &Headers) -> usize {
    headers.iter().map(|(name, value)| name.len() + size_of_value(value)).sum()
}

fn size_of_value(value: &HeaderValue) -> usize {
    size_of::<HeaderValue>()
        + match value {
            HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => bytes.len(),
            HeaderValue::ShortText(text) => text.len(),
            HeaderValue::List(values) => values.iter().map(size_of_value).sum(),
            HeaderValue::Table(table) => size_of_headers(table),
            _ => 0,
        }
}

/// The cached decoded body. A clone starts empty, because its body may be changed.
#[derive(Default)]
struct Decoded(OnceLock<Arc<dyn Any + Send + Sync>>);

impl Clone for Decoded {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl std::fmt::Debug for Decoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.get().is_some() { "decoded" } else { "raw" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_is_decoded_once() {
        let message = Message::new("7");
        let first = message.decode_once(|_| Ok(7_u32)).unwrap();
        let second = message.decode_once::<u32, _>(|_| Err(Failure::poison("decoded twice"))).unwrap();
        assert_eq!((*first, *second), (7, 7));
        assert_eq!(*message.decode_once(|_| Ok("other type")).unwrap(), "other type");
        let copy = message.clone();
        assert_eq!(*copy.decode_once(|_| Ok(8_u32)).unwrap(), 8);
        assert_eq!(*message.decode_once(|_| Ok(9_u32)).unwrap(), 7, "the copy decodes for itself");
    }
}
