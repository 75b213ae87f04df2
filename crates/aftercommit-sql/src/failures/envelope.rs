//! The columns `message_key` and `envelope`.
//!
//! `message_key` has the ordering key, so that its index serves a search by key. If the message's own key differs, the envelope has it.
//! A consumer begins the envelope with the fields `key_rule` and `partition`. A row that an operator imported has neither, nor may an old one.

use aftercommit_core::driver::{headers, message};
use aftercommit_core::{HeaderValue, Headers, Message};
use aftercommit_inbox::driver::failures::{Record, Scope};
use bytes::Bytes;

/// The native property with the message's own key, which is null if it has none.
const OWN_KEY: &str = "aftercommit_own_key";

/// Precedes the 16 hexadecimal digits of the key rule's id. Their fixed position lets SQL read them without parsing JSON.
pub(super) const BEFORE_RULE: &str = r#"{"key_rule":""#;
const BEFORE_PARTITION: &str = r#"","partition":"#;

pub(super) fn encode(scope: &Scope, record: &Record) -> String {
    let json = encode_message(record);
    match (&scope.key_rule, json.strip_prefix('{')) {
        (Some(rule), Some(fields)) => {
            format!("{BEFORE_RULE}{:016x}{BEFORE_PARTITION}{},{fields}", rule.id(), record.partition)
        }
        _ => json,
    }
}

/// Returns the id of the rule that chose the row's key, and the message's partition.
pub(super) fn rule_and_partition(envelope: &str) -> Option<(u64, i64)> {
    let (rule, rest) = envelope.strip_prefix(BEFORE_RULE)?.split_once(BEFORE_PARTITION)?;
    Some((u64::from_str_radix(rule, 16).ok()?, rest.split_once(',')?.0.parse().ok()?))
}

fn encode_message(Record { message, ordering_key, .. }: &Record) -> String {
    if message.key == *ordering_key {
        return message::json::encode(message);
    }
    let mut copy = Message::clone(message);
    copy.native.set(OWN_KEY, message.key.clone().map_or(HeaderValue::Null, HeaderValue::Bytes));
    message::json::encode(&copy)
}

/// The JSON that an envelope contains if its message has this key, and is ordered by another.
pub(super) fn own_key_entry(key: &str) -> Option<String> {
    let mut native = Headers::new();
    native.set(OWN_KEY, HeaderValue::Bytes(Bytes::copy_from_slice(key.as_bytes())));
    let list = headers::json::encode(&native).ok()??;
    Some(list.strip_prefix('[')?.strip_suffix(']')?.to_owned())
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
