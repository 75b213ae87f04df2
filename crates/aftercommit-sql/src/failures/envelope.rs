//! The columns `message_key` and `envelope`.
//!
//! `message_key` has the ordering key, so that its index serves a search by key. If the message's own key differs, the envelope has it.

use aftercommit_core::{HeaderValue, Message, message};
use aftercommit_inbox::failures::Record;
use bytes::Bytes;

/// The native property with the message's own key, which is null if it has none.
const OWN_KEY: &str = "aftercommit_own_key";

pub(super) fn encode(Record { message, ordering_key, .. }: &Record) -> String {
    if message.key == *ordering_key {
        return message::json::encode(message);
    }
    let mut copy = Message::clone(message);
    copy.native.set(OWN_KEY, message.key.clone().map_or(HeaderValue::Null, HeaderValue::Bytes));
    message::json::encode(&copy)
}

/// Returns the message without its body, and whether the envelope is corrupt. The message then has only the ordering key.
pub(super) fn decode(envelope: Option<&str>, ordering_key: Option<Bytes>) -> (Message, bool) {
    let decoded = envelope.and_then(message::json::decode);
    let is_corrupt = decoded.is_none();
    let mut message = decoded.unwrap_or_default();
    message.key = message.native.get(OWN_KEY).map_or(ordering_key, HeaderValue::as_bytes);
    message.native.remove(OWN_KEY);
    (message, is_corrupt)
}
