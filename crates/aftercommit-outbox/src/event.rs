//! The events that producers append to the outbox.

mod id;
pub(crate) mod list;

use std::fmt::Display;
use std::sync::{Once, OnceLock};

use aftercommit_core::driver::envelope::header;
use aftercommit_core::driver::handling::{current_cause, new_event_id};
use aftercommit_core::driver::inert;
use aftercommit_core::{Destination, EventType, IdError, Message, MessageId, handling};

use self::id::EventId;

/// In bytes.
const MAX_AGGREGATE_ID: usize = 255;

/// A message to publish once the transaction that [appends](crate::OutboxStore::append) it has committed.
///
/// An [`EventType`] is appended as it is. Create an `Event` to give it an id, a sequence or headers:
///
/// ```
/// # use aftercommit_core::{BoxError, event_type};
/// # use aftercommit_outbox::{Event, OutboxStore};
/// # #[derive(serde::Serialize)] struct OrderPlaced { order_id: i64 }
/// # event_type!(OrderPlaced, topic: "orders", type: "order.placed", aggregate: |order| order.order_id);
/// async fn place<S: OutboxStore>(outbox: &S, tx: &mut S::Connection, order_id: i64) -> Result<(), BoxError> {
///     let event = Event::of(&OrderPlaced { order_id })?.with_sequence(1)?;
///     Ok(outbox.append(tx, &event).await?)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Event {
    id: EventId,
    sequence: Option<i64>,
    destination: Destination,
    message: Message,
    is_skipped_if_exists: bool,
}

impl Event {
    /// Creates an event with a JSON body, and the topic, type, version and aggregate of `E`. The type is also the routing key.
    ///
    /// In a handler of one message, the id is derived from the consumer, the message's id, and the event's destination, type and
    /// aggregate, and its ordinal among the call's events with those. A handler that runs again therefore creates the same ids.
    /// Elsewhere, including in a batch handler and in a spawned task, the id is random.
    ///
    /// # Errors
    /// [`EventError::Json`] if `body` does not serialize, or as [`new`](Self::new).
    pub fn of<E: EventType + serde::Serialize>(body: &E) -> Result<Self, EventError> {
        let json =
            serde_json::to_vec(body).map_err(|error| EventError::Json { reason: error.to_string() })?;
        let mut message = Message::new(json).with_type(E::TYPE).with_schema_version(E::VERSION);
        message.aggregate_id = body.aggregate_id();
        let destination = Destination::new(E::TOPIC).with_routing_key(E::TYPE);
        if let Some(cause) = current_cause() {
            return Self::checked(EventId::derived(cause), destination, message);
        }
        let id = new_event_id(uuid::Uuid::new_v4().as_u128());
        Self::new(destination, message.with_id(id.to_string()))
    }

    /// Creates an event. The message's id becomes the event id, which stays the same on every resend.
    ///
    /// # Errors
    /// [`EventError`] if the id is missing or invalid, the aggregate id has an invalid length, or a field contains NUL.
    pub fn new(destination: Destination, message: Message) -> Result<Self, EventError> {
        let id = message.id.as_deref().ok_or(IdError::Missing)?;
        let id = std::str::from_utf8(id).map_err(|_| IdError::NotText)?;
        let id = MessageId::new(id)?;
        Self::checked(EventId::Given(id), destination, message)
    }

    fn checked(id: EventId, destination: Destination, message: Message) -> Result<Self, EventError> {
        if let Some(aggregate) = &message.aggregate_id
            && !(1..=MAX_AGGREGATE_ID).contains(&aggregate.len())
        {
            return Err(EventError::Aggregate { found: aggregate.len() });
        }
        let texts = [
            ("the destination", Some(&destination.name)),
            ("the routing key", Some(&destination.routing_key)),
            ("the event type", message.event_type.as_ref()),
            ("the schema version", message.schema_version.as_ref()),
            ("the aggregate id", message.aggregate_id.as_ref()),
            ("the trace id", message.trace_id.as_ref()),
            ("the correlation id", message.correlation_id.as_ref()),
        ];
        for (what, text) in texts {
            if text.is_some_and(|text| text.contains('\0')) {
                return Err(EventError::Nul { what });
            }
        }
        Ok(Self { id, sequence: None, destination, message, is_skipped_if_exists: false })
    }

    /// Replaces the event id, by which consumers deduplicate. Different events need different ids.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_id(self, id: impl Display) -> Result<Self, EventError> {
        self.with_message(|message| message.id = Some(id.to_string().into()))
    }

    /// Makes appending or scheduling it do nothing if the outbox already has its [id](Self::with_id), whatever that event's content
    /// and time. The outbox has an id until the event is pruned, by default 7 days after it was published.
    #[must_use]
    pub const fn skip_if_exists(mut self) -> Self {
        self.is_skipped_if_exists = true;
        self
    }

    /// Sets the entity that the event is about, which is also its default ordering key. It replaces [`EventType::aggregate_id`].
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_aggregate_id(self, id: impl Display) -> Result<Self, EventError> {
        self.with_message(|message| message.aggregate_id = Some(id.to_string()))
    }

    /// Sets the correlation id. Without one, an event that a handler appends has that of the handled message.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_correlation_id(self, id: impl Display) -> Result<Self, EventError> {
        self.with_message(|message| message.correlation_id = Some(id.to_string()))
    }

    /// Replaces the destination, including its routing key.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_destination(self, destination: Destination) -> Result<Self, EventError> {
        Self { destination, ..self }.with_message(|_| ())
    }

    /// Sets the [aggregate id](Self::with_aggregate_id) and the event's [number](Self::with_sequence) within it.
    ///
    /// # Errors
    /// As those two methods, and [`EventError::SequenceRange`] if the number does not fit an `i64`.
    pub fn in_sequence(
        self,
        aggregate_id: impl Display,
        sequence: impl TryInto<i64>,
    ) -> Result<Self, EventError> {
        let sequence = sequence.try_into().map_err(|_| EventError::SequenceRange)?;
        self.with_aggregate_id(aggregate_id)?.with_sequence(sequence)
    }

    /// Changes any field of the message, such as its correlation id or headers. A [derived](Self::of) id is `None` in that message, and
    /// stays unless `change` sets another.
    ///
    /// # Errors
    /// As [`new`](Self::new) and [`with_sequence`](Self::with_sequence).
    pub fn with_message(mut self, change: impl FnOnce(&mut Message)) -> Result<Self, EventError> {
        change(&mut self.message);
        let event = match self.id {
            EventId::Derived { id, .. } if self.message.id.is_none() => {
                let id = EventId::Derived { id, message: OnceLock::new() };
                Self::checked(id, self.destination, self.message)?
            }
            _ => Self::new(self.destination, self.message)?,
        };
        let event = Self { is_skipped_if_exists: self.is_skipped_if_exists, ..event };
        self.sequence.into_iter().try_fold(event, Self::with_sequence)
    }

    /// Sets the event's number within its aggregate, from 1 and without gaps. It orders publishing and is sent as a
    /// header.
    ///
    /// Take the number from a version column of the aggregate's row, locked or updated in the appending transaction, so
    /// that a later number cannot commit before an earlier one.
    ///
    /// # Errors
    /// [`EventError`] if `sequence` is below 1 or the message has no aggregate id.
    pub fn with_sequence(mut self, sequence: i64) -> Result<Self, EventError> {
        if sequence < 1 {
            return Err(EventError::Sequence { found: sequence });
        }
        if self.message.aggregate_id.is_none() {
            return Err(EventError::NoAggregate);
        }
        self.sequence = Some(sequence);
        Ok(self)
    }

    /// Returns the id under which the event is appended. A [derived](Self::of) id is fixed when it is first read.
    #[must_use]
    pub fn id(&self) -> &MessageId {
        self.id.get(&self.destination, &self.message)
    }

    /// Whether the id is [derived](Self::of) from a handled message, so that an earlier run of the handler may have appended the event.
    #[must_use]
    pub const fn has_derived_id(&self) -> bool {
        matches!(self.id, EventId::Derived { .. })
    }

    /// Whether it is [skipped](Self::skip_if_exists) if the outbox has its id.
    #[must_use]
    pub const fn is_skipped_if_exists(&self) -> bool {
        self.is_skipped_if_exists
    }

    /// Returns the sequence number, if any.
    #[must_use]
    pub const fn sequence(&self) -> Option<i64> {
        self.sequence
    }

    /// Returns the destination.
    #[must_use]
    pub const fn destination(&self) -> &Destination {
        &self.destination
    }

    /// Returns the message, which has the event's [id](Self::id).
    #[must_use]
    pub fn message(&self) -> &Message {
        self.id.in_message(&self.destination, &self.message)
    }

    /// Returns the correlation id to store: the event's own, or else that of the message being [handled](handling). An outbox store
    /// calls this in `append`.
    #[must_use]
    pub fn inherited_correlation_id(&self) -> Option<String> {
        let has_header = self.message.headers.get(header::CORRELATION_ID).is_some();
        // A database would reject NUL, and so fail the handler for its message's id.
        let inherited = || handling::correlation_id().filter(|id| !has_header && !id.contains('\0'));
        self.message.correlation_id.clone().or_else(|| inherited().map(|id| id.to_string()))
    }

    /// Warns if it has neither a key nor an aggregate id, once per process. A store calls it for each event that it appends.
    pub fn warn_if_keyless(&self) {
        static WARNING: Once = Once::new();
        if self.message.key.is_some() || self.message.aggregate_id.is_some() {
            return;
        }
        WARNING.call_once(|| {
            tracing::warn!(
                destination = %inert(&self.destination), event_type = %inert(self.message.event_type.as_deref().unwrap_or_default()),
                "an event was appended without a key, so it is published and handled in no particular order; if its order matters, \
                 give it a key with EventType::aggregate_id or Event::with_aggregate_id. This is logged once"
            );
        });
    }
}

/// Lets `&event` stand for a list of one, as in `outbox.append(tx, &event)`.
impl std::ops::Deref for Event {
    type Target = [Self];

    fn deref(&self) -> &[Self] {
        std::slice::from_ref(self)
    }
}

impl AsRef<[Self]> for Event {
    fn as_ref(&self) -> &[Self] {
        self
    }
}

/// Why an event is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventError {
    /// The message has no usable id, so consumers could not deduplicate it.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The aggregate id is empty or longer than 255 bytes.
    #[error("the aggregate id has {found} bytes; it must have 1 to {MAX_AGGREGATE_ID}")]
    Aggregate {
        /// The actual length in bytes.
        found: usize,
    },
    /// A field contains U+0000, which databases reject.
    #[error("{what} contains NUL")]
    Nul {
        /// The field.
        what: &'static str,
    },
    /// The sequence number is below 1.
    #[error("the sequence is {found}, but sequences start at 1")]
    Sequence {
        /// The given value.
        found: i64,
    },
    /// A sequence was set on a message without an aggregate id.
    #[error("a sequence needs an aggregate id")]
    NoAggregate,
    /// The body has no JSON form, such as a map whose keys are not strings.
    #[error("the event does not serialize as JSON: {reason}")]
    Json {
        /// The serializer's error.
        reason: String,
    },
    /// The sequence number does not fit the outbox's column.
    #[error("the sequence is out of range; it must be between 1 and {}", i64::MAX)]
    SequenceRange,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(change: impl FnOnce(&mut Message)) -> Result<Event, EventError> {
        let mut message = Message::new("{}").with_id("1");
        change(&mut message);
        Event::new(Destination::new("orders"), message)
    }

    #[test]
    fn values_that_no_database_can_store_are_rejected() {
        assert_eq!(event(|m| m.id = None).unwrap_err(), EventError::Id(IdError::Missing));
        assert_eq!(event(|m| m.id = Some("\u{ff}\0".into())).unwrap_err(), EventError::Id(IdError::Nul));
        assert_eq!(
            event(|m| m.event_type = Some("a\0".into())).unwrap_err(),
            EventError::Nul { what: "the event type" }
        );
        assert_eq!(
            event(|m| m.aggregate_id = Some(String::new())).unwrap_err(),
            EventError::Aggregate { found: 0 }
        );
        event(|m| m.body = Some("a\0b".into())).unwrap();
    }

    #[test]
    fn sequence_starts_at_one_and_needs_an_aggregate() {
        assert_eq!(event(|_| ()).unwrap().with_sequence(1).unwrap_err(), EventError::NoAggregate);
        let event = event(|m| m.aggregate_id = Some("order-1".into())).unwrap();
        assert_eq!(event.clone().with_sequence(0).unwrap_err(), EventError::Sequence { found: 0 });
        assert_eq!(event.clone().in_sequence("order-1", u64::MAX).unwrap_err(), EventError::SequenceRange);
        assert_eq!(event.clone().in_sequence("order-1", 2_u64).unwrap().sequence(), Some(2));
        assert_eq!(event.with_sequence(1).unwrap().sequence(), Some(1));
    }

    #[tokio::test]
    async fn only_an_event_without_a_correlation_id_inherits_one() {
        let inherited = async |handled: &str, event: Event| {
            let mut message = Message::default();
            message.correlation_id = Some(handled.to_owned());
            aftercommit_core::driver::handling::Handling::new(&[&message], false)
                .scope(async { event.inherited_correlation_id() })
                .await
        };
        let plain = event(|_| ()).unwrap();
        assert_eq!(inherited("request", plain.clone()).await.as_deref(), Some("request"));
        assert_eq!(inherited("a\0b", plain.clone()).await, None);
        assert_eq!(inherited("request", plain.with_correlation_id(7).unwrap()).await.as_deref(), Some("7"));
        let with_header = event(|m| m.headers.append(header::CORRELATION_ID, "own")).unwrap();
        assert_eq!(inherited("request", with_header).await, None);
    }
}
