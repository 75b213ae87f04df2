//! The events that producers append to the outbox.

use aftercommit_core::{Destination, IdError, Message, MessageId};

/// In bytes.
const MAX_AGGREGATE_ID: usize = 255;

/// A message to publish once the transaction that [appends](crate::OutboxStore::append) it has committed.
///
/// ```
/// # use aftercommit_core::{Destination, Message};
/// # use aftercommit_outbox::{Event, OutboxStore};
/// async fn order_created<S: OutboxStore>(outbox: &S, tx: &mut S::Connection) -> Result<(), aftercommit_core::BoxError> {
///     let message = Message::new(r#"{"orderId":"order-1"}"#).with_id("evt-1").with_type("order.created");
///     let event = Event::new(Destination::new("orders.events"), message)?;
///     Ok(outbox.append(tx, &[event]).await?)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Event {
    id: MessageId,
    sequence: Option<i64>,
    destination: Destination,
    message: Message,
}

impl Event {
    /// Creates an event. The message's id becomes the event id, which stays the same on every resend.
    ///
    /// # Errors
    /// [`EventError`] if the id is missing or invalid, the aggregate id has an invalid length, or a field contains NUL.
    pub fn new(destination: Destination, message: Message) -> Result<Self, EventError> {
        let id = message.id.as_deref().ok_or(IdError::Missing)?;
        let id = std::str::from_utf8(id).map_err(|_| IdError::NotText)?;
        let id = MessageId::new(id)?;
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
        Ok(Self { id, sequence: None, destination, message })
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

    /// Returns the event id.
    #[must_use]
    pub const fn id(&self) -> &MessageId {
        &self.id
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

    /// Returns the message.
    #[must_use]
    pub const fn message(&self) -> &Message {
        &self.message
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
        assert_eq!(event.with_sequence(1).unwrap().sequence(), Some(1));
    }
}
