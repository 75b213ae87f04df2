//! Converts between messages and AMQP properties and headers. `docs/reference/rabbitmq.md` lists the mapping.

mod envelope;
mod incoming;
mod outgoing;
pub(crate) mod own;
mod packed;
pub(crate) mod replacement;
mod value;

pub(crate) use incoming::incoming;
pub(crate) use outgoing::{Prepared, prepare};
pub(crate) use packed::{pack, unpack};
pub(crate) use value::{Unsendable, short};

/// The names of AMQP properties in `Message::native`.
mod native {
    pub(super) const CONTENT_TYPE: &str = "content_type";
    pub(super) const CONTENT_ENCODING: &str = "content_encoding";
    pub(super) const DELIVERY_MODE: &str = "delivery_mode";
    pub(super) const PRIORITY: &str = "priority";
    pub(super) const REPLY_TO: &str = "reply_to";
    pub(super) const TIMESTAMP: &str = "timestamp";
    pub(super) const APP_ID: &str = "app_id";
    pub(super) const CLUSTER_ID: &str = "cluster_id";
}

/// The names of the properties that are fields of `Message`.
const TYPE: &str = "type";
const CORRELATION_ID: &str = "correlation_id";

/// Whether the broker acts on this header. Republishing it could lose or duplicate messages.
fn is_command(name: &str) -> bool {
    matches!(name, "x-death" | "x-delivery-count" | "x-acquired-count" | "CC" | "BCC")
        || name.starts_with("x-first-death-")
        || name.starts_with("x-last-death-")
}

#[cfg(test)]
mod tests;
