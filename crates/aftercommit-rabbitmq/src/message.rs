//! Converts between messages and AMQP properties and headers. `docs/rabbitmq.md` lists the mapping.

mod envelope;
mod incoming;
mod outgoing;
mod packed;
pub(crate) mod replacement;
mod value;

pub(crate) use incoming::incoming;
pub(crate) use outgoing::{Prepared, Unsendable, prepare};
pub(crate) use packed::{pack, unpack};
pub(crate) use value::short;

/// Internal headers, written by the publisher and hidden from handlers by the source.
pub(crate) mod own {
    /// Identifies a publish, so that a returned message can be matched to it.
    pub(crate) const NONCE: &str = "aftercommit-nonce";
    /// The body is absent. AMQP cannot distinguish an absent body from an empty one.
    pub(crate) const ABSENT_BODY: &str = "aftercommit-absent-body";
    /// The id, if it is not UTF-8 or is too long for `message_id`.
    pub(crate) const RAW_ID: &str = "aftercommit-raw-message-id";
    /// The headers above, which must never be dropped from a publish.
    pub(crate) const REQUIRED: [&str; 3] = [NONCE, ABSENT_BODY, RAW_ID];
    /// The body starts with the rest of the header table.
    pub(crate) const PACKED: &str = "aftercommit-headers-in-body";
    /// The original's commands, on a [replacement](super::replacement).
    pub(crate) const COMMANDS: &str = "aftercommit-commands";
    /// Written on copies by an earlier release.
    pub(crate) const COPY: &str = "aftercommit-copy";
    /// This is the copy of a message that the broker had delivered before.
    pub(crate) const REDELIVERED: &str = "aftercommit-redelivered";
}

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

/// Whether the broker acts on this header. Republishing it could lose or duplicate messages.
fn is_command(name: &str) -> bool {
    matches!(name, "x-death" | "x-delivery-count" | "x-acquired-count" | "CC" | "BCC")
        || name.starts_with("x-first-death-")
        || name.starts_with("x-last-death-")
}

#[cfg(test)]
mod tests;
