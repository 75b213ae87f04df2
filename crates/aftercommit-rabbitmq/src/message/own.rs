//! Internal headers, written by the publisher and hidden from handlers by the source.

/// Identifies a publish, so that a returned message can be matched to it.
pub(crate) const NONCE: &str = "aftercommit-nonce";
/// The body is absent. AMQP cannot distinguish an absent body from an empty one.
pub(crate) const ABSENT_BODY: &str = "aftercommit-absent-body";
/// The id, if it is not UTF-8, contains NUL or is too long for `message_id`.
pub(crate) const RAW_ID: &str = "aftercommit-raw-message-id";
/// A table of the other text properties that contain NUL, which lapin receives but does not send.
pub(crate) const RAW_PROPERTIES: &str = "aftercommit-raw-properties";
/// The headers above, which must never be dropped from a publish.
pub(crate) const REQUIRED: [&str; 4] = [NONCE, ABSENT_BODY, RAW_ID, RAW_PROPERTIES];
/// The body starts with the rest of the header table.
pub(crate) const PACKED: &str = "aftercommit-headers-in-body";
/// The original's commands, on a [replacement](super::replacement).
pub(crate) const COMMANDS: &str = "aftercommit-commands";
/// Written on copies by an earlier release.
pub(crate) const COPY: &str = "aftercommit-copy";
/// This is the copy of a message that the broker had delivered before.
pub(crate) const REDELIVERED: &str = "aftercommit-redelivered";
