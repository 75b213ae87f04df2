//! What is written into the outbox.

use aftercommit_core::{Destination, IdError, Message, MessageId};

/// The most bytes an aggregate's id may have.
const MAX_AGGREGATE_ID: usize = 255;

/// Something that happened, to be told once the transaction that makes it true has committed.
#[derive(Clone, Debug)]
pub struct Event {
    id: MessageId,
    sequence: Option<i64>,
    destination: Destination,
    message: Message,
}

impl Event {
    /// An event for a destination. Its id is the message's: it stays the same however often the event is sent, and is what
    /// consumers know it by.
    ///
    /// # Errors
    /// [`EventError`] for what no database could keep as it is.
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

    /// Its place among the events of its aggregate: 1 for the first, without gaps. Events with one leave in that order; it
    /// travels with them.
    ///
    /// The number must come from the transaction that appends: from a version of the aggregate's row, which this transaction
    /// has locked or changed. Then nobody can commit a later number before an earlier one.
    ///
    /// # Errors
    /// [`EventError`] below 1, and for an event without an aggregate id.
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

    /// The id.
    #[must_use]
    pub const fn id(&self) -> &MessageId {
        &self.id
    }

    /// Its place among the events of its aggregate, if it has one.
    #[must_use]
    pub const fn sequence(&self) -> Option<i64> {
        self.sequence
    }

    /// Where it goes.
    #[must_use]
    pub const fn destination(&self) -> &Destination {
        &self.destination
    }

    /// What is sent.
    #[must_use]
    pub const fn message(&self) -> &Message {
        &self.message
    }
}

/// Why something cannot be an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventError {
    /// Without an id that can be used, nobody could tell the event from its resend.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The aggregate's id is empty or longer than 255 bytes.
    #[error("the aggregate id has {found} bytes; it must have 1 to {MAX_AGGREGATE_ID}")]
    Aggregate {
        /// Bytes found.
        found: usize,
    },
    /// A text contains U+0000, which databases refuse.
    #[error("{what} contains NUL")]
    Nul {
        /// Which.
        what: &'static str,
    },
    /// Sequences begin with 1.
    #[error("the sequence is {found}; the first event of an aggregate has 1")]
    Sequence {
        /// What was given.
        found: i64,
    },
    /// A sequence says the place among the events of an aggregate, and there is none.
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
    fn a_sequence_begins_with_one_and_needs_an_aggregate() {
        assert_eq!(event(|_| ()).unwrap().with_sequence(1).unwrap_err(), EventError::NoAggregate);
        let event = event(|m| m.aggregate_id = Some("order-1".into())).unwrap();
        assert_eq!(event.clone().with_sequence(0).unwrap_err(), EventError::Sequence { found: 0 });
        assert_eq!(event.with_sequence(1).unwrap().sequence(), Some(1));
    }
}
