//! What a test can deliver.

use aftercommit_core::driver::environment;
use aftercommit_core::{Destination, EventType, Message, Outgoing};
use aftercommit_outbox::driver::Claimed;
use aftercommit_outbox::{Event, EventError};

/// An [`EventType`], which gets a new id each time, or an [`Event`] or a raw [`Message`], which keep theirs.
///
/// `K` is inferred. It only keeps the implementations from overlapping.
pub trait Deliverable<K> {
    /// Returns the destination, if there is one, and the message as a relay would publish it.
    ///
    /// # Errors
    /// If the value is not a valid event.
    fn to_message(&self) -> Result<(Option<Destination>, Message), EventError>;
}

impl<E: EventType + serde::Serialize> Deliverable<()> for E {
    fn to_message(&self) -> Result<(Option<Destination>, Message), EventError> {
        Event::of(self)?.to_message()
    }
}

impl Deliverable<Self> for Event {
    fn to_message(&self) -> Result<(Option<Destination>, Message), EventError> {
        let mut event = Claimed::new(self.id().as_str(), self.destination().clone(), self.message().clone());
        event.sequence = self.sequence();
        event.message.occurred_at.get_or_insert_with(environment::now_utc);
        let Outgoing { destination, message, .. } = event.outgoing();
        Ok((Some(destination), message))
    }
}

impl Deliverable<Self> for Message {
    fn to_message(&self) -> Result<(Option<Destination>, Message), EventError> {
        Ok((None, self.clone()))
    }
}
