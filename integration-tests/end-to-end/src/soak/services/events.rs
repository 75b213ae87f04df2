//! The events that the services exchange.

use aftercommit_core::{BoxError, Destination, Message};
use aftercommit_outbox::Event;
use serde::{Deserialize, Serialize};

/// The destinations of the two services. Queues and topics have the same names.
pub(super) const ORDER_EVENTS: &str = "order.events";
pub(super) const INVENTORY_EVENTS: &str = "inventory.events";

/// An order, which is the customer's `sequence`th.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Order {
    pub(super) number: i64,
    pub(super) customer: i64,
    pub(super) sequence: i64,
}

impl Order {
    pub(super) fn id(&self) -> String {
        format!("order-{}", self.number)
    }

    pub(super) fn aggregate(&self) -> String {
        format!("customer-{}", self.customer)
    }

    pub(super) fn created(&self) -> Result<Event, BoxError> {
        let mut message =
            Message::new(serde_json::to_vec(self)?).with_id(self.id()).with_type("order.created");
        message.aggregate_id = Some(self.aggregate());
        Ok(Event::new(Destination::new(ORDER_EVENTS), message)?.with_sequence(self.sequence)?)
    }
}

/// What the inventory service decided.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Decision {
    pub(super) order: i64,
    pub(super) is_reserved: bool,
}

impl Decision {
    /// Goods are out of stock for every ninth order.
    pub(super) const fn on(order: &Order) -> Self {
        Self { order: order.number, is_reserved: order.number % 9 != 4 }
    }

    /// The event has a random id and no sequence. Otherwise the outbox would reject a duplicate decision, and so hide a
    /// broken inbox.
    pub(super) fn event(&self) -> Result<Event, BoxError> {
        let event_type =
            if self.is_reserved { "inventory.reserved" } else { "inventory.reservation-rejected" };
        let id = uuid::Uuid::new_v4().to_string();
        let mut message = Message::new(serde_json::to_vec(self)?).with_id(id).with_type(event_type);
        message.aggregate_id = Some(format!("order-{}", self.order));
        Ok(Event::new(Destination::new(INVENTORY_EVENTS), message)?)
    }
}
