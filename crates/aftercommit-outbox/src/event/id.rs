//! An event's id, which in a handler is derived when it is first read.
//!
//! It cannot be derived earlier, because the aggregate and the destination are set after `Event::of`. It cannot be derived later,
//! because a caller that has read the id may have stored it.

use std::sync::{Arc, OnceLock};

use aftercommit_core::driver::handling::Cause;
use aftercommit_core::{Destination, Message, MessageId};

#[derive(Clone, Debug)]
pub(super) enum EventId {
    /// The caller's or a random one, which the event's message also has.
    Given(MessageId),
    /// The event's message has no id.
    Derived {
        /// Clones share it, because they are the same event.
        id: Arc<DerivedId>,
        /// The event's message with the id.
        message: OnceLock<Box<Message>>,
    },
}

#[derive(Debug)]
pub(super) struct DerivedId {
    cause: Arc<Cause>,
    value: OnceLock<MessageId>,
}

impl EventId {
    pub(super) fn derived(cause: Arc<Cause>) -> Self {
        Self::Derived { id: Arc::new(DerivedId { cause, value: OnceLock::new() }), message: OnceLock::new() }
    }

    pub(super) fn get(&self, destination: &Destination, message: &Message) -> &MessageId {
        match self {
            Self::Given(id) => id,
            Self::Derived { id, .. } => id.value.get_or_init(|| id.cause.next_event_id(destination, message)),
        }
    }

    /// Returns the event's message with this id.
    pub(super) fn in_message<'a>(&'a self, destination: &Destination, message: &'a Message) -> &'a Message {
        let Self::Derived { message: complete, .. } = self else { return message };
        let with_id = || Box::new(message.clone().with_id(self.get(destination, message).to_string()));
        complete.get_or_init(with_id).as_ref()
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::driver::handling::Handling;
    use aftercommit_core::{ConsumerName, EventType};

    use super::*;
    use crate::Event;

    struct Paid;

    impl EventType for Paid {
        const TOPIC: &str = "orders";
        const TYPE: &str = "order.paid";
    }

    impl serde::Serialize for Paid {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_unit()
        }
    }

    async fn in_handler() -> Event {
        let cause = Cause::transaction(&ConsumerName::new("ledger").unwrap(), &MessageId::new("1").unwrap());
        Handling::default().caused_by(Some(cause)).scope(async { Event::of(&Paid).unwrap() }).await
    }

    #[tokio::test]
    async fn id_is_derived_from_the_finished_event_only_in_a_handler() {
        let of = async |aggregate: u32| in_handler().await.in_sequence(aggregate, 1).unwrap();
        assert_eq!(of(1).await.id(), of(1).await.id());
        assert_ne!(of(1).await.id(), of(2).await.id());
        assert_ne!(Event::of(&Paid).unwrap().id(), Event::of(&Paid).unwrap().id());
        assert!(!Event::of(&Paid).unwrap().has_derived_id());
    }

    #[tokio::test]
    async fn id_that_was_read_stays_in_changed_events_and_clones() {
        let event = in_handler().await;
        let clone = event.clone();
        let id = event.id().clone();
        assert_eq!(event.message().resolved_id().as_ref(), Some(&id));
        let changed = event.with_aggregate_id(7).unwrap();
        assert_eq!([changed.id(), clone.id()], [&id, &id]);
        assert_eq!(changed.message().aggregate_id.as_deref(), Some("7"));
        assert!(changed.has_derived_id());
    }

    #[tokio::test]
    async fn id_that_the_caller_has_set_stays() {
        let event = in_handler().await.with_id("own").unwrap().with_aggregate_id(7).unwrap();
        assert_eq!(event.id().as_str(), "own");
        assert!(!event.has_derived_id());
    }
}
