//! Converts a message for publishing.

use std::time::Duration;

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::{HeaderValue, Headers, Message};
use bytes::Bytes;
use md5::{Digest as _, Md5};

use super::properties::{self, is_plain};
use super::{CONTENT_TYPE, KEYLESS_GROUP, compression, native, now_millis, own, packing};
use crate::client::Route;
use crate::client::proto::{self, message_type};
use crate::topology::{is_own_topic, type_name};

/// The proxy's default limit is 64 bytes, exclusive.
const MAX_GROUP: usize = 63;
/// Above this, the proxy resets the call instead of reporting the size.
pub(crate) const MAX_BODY: usize = 128 << 20;

/// Why a topic can never accept a message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unsendable {
    Invalid(String),
    TooLarge(String),
}

/// `tag` is the destination's routing key.
pub(crate) fn outgoing(
    topic: &str,
    tag: &str,
    route: &Route,
    message: &Message,
) -> Result<proto::Message, Unsendable> {
    let text = |name| envelope::text(&message.native, name);
    let time = |name| {
        let millis = u64::try_from(message.native.get(name)?.as_i64()?).ok()?;
        Some(proto::Time::from(Duration::from_millis(millis)))
    };
    let delivery_timestamp = time(native::DELIVERY_TIMESTAMP);
    let is_ordered = route.accepts(message_type::FIFO) && delivery_timestamp.is_none();
    // One group, also on a MIXED topic, keeps the order of keys that a consumer derives from the body.
    let keyless = route.types.contains(&message_type::FIFO).then_some(KEYLESS_GROUP.as_bytes());
    let message_group = message.key.as_deref().or(keyless).filter(|_| is_ordered).map(group_of);
    let kind = kind(route, delivery_timestamp.is_some(), message_group.is_some())?;

    let mut headers = with_envelope(message);
    if let Some(key) = &message.key
        && message_group.as_ref().is_none_or(|group| group.as_bytes() != key || group == KEYLESS_GROUP)
    {
        headers.set(own::KEY, HeaderValue::Text(key.clone()));
    }
    let mut message_id = text(native::MESSAGE_ID);
    // The RocksDB timer keeps only one of the messages with the same id and delivery time, even across topics.
    if let Some(original) = message_id.take_if(|_| kind == message_type::DELAY) {
        headers.set(own::NATIVE_ID, original.as_str());
    }
    let mut keys = keys(message);
    if !keys.iter().all(|key| key.is_empty() || is_plain(key)) {
        headers.set(own::KEYS, keys.join(" ").as_str());
        keys.retain(|key| is_plain(key));
    }
    let (body, body_encoding) = body(message, &mut headers)?;
    let system = proto::SystemProperties {
        tag: Some(tag.to_owned()).filter(|tag| !tag.is_empty()),
        keys,
        message_id: message_id.unwrap_or_else(|| hex::encode_upper(uuid::Uuid::new_v4())),
        body_encoding,
        message_type: kind,
        born_timestamp: time(native::BORN_TIMESTAMP)
            .or_else(|| Some(Duration::from_millis(now_millis().unsigned_abs()).into())),
        born_host: text(native::BORN_HOST).unwrap_or_default(),
        delivery_timestamp,
        message_group,
        trace_context: text(native::TRACE_CONTEXT),
        ..proto::SystemProperties::default()
    };
    let wire = proto::Message {
        topic: proto::resource(topic),
        user_properties: properties::write(&headers)
            .map_err(|error| Unsendable::Invalid(error.to_string()))?,
        system_properties: Some(system),
        body,
    };
    // Other clients could not read a packed message.
    Ok(if is_own_topic(topic) { packing::pack(wire) } else { wire })
}

fn kind(route: &Route, is_delayed: bool, has_group: bool) -> Result<i32, Unsendable> {
    let kind = match (is_delayed, has_group) {
        (true, _) => message_type::DELAY,
        (false, true) => message_type::FIFO,
        (false, false) => message_type::NORMAL,
    };
    if route.accepts(kind) {
        return Ok(kind);
    }
    let accepted = route.types.first().copied().unwrap_or_default();
    let fix = match accepted {
        _ if is_delayed => "publish a message with a delivery time to a DELAY topic",
        message_type::DELAY => "set the native property delivery_timestamp",
        _ => "publish to a NORMAL or FIFO topic",
    };
    Err(Unsendable::Invalid(format!(
        "the topic's message.type is {}, but the message is {}; {fix}",
        type_name(accepted),
        type_name(kind)
    )))
}

/// A key that is not a valid message group is replaced by its hash, which orders it just as well.
fn group_of(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if is_plain(text) && text.len() <= MAX_GROUP => text.to_owned(),
        _ => hex::encode(Md5::digest(key)),
    }
}

/// A new message is indexed by its id, so that `mqadmin queryMsgByKey` finds it. A copy keeps the keys that it had.
fn keys(message: &Message) -> Vec<String> {
    if let Some(keys) = envelope::text(&message.native, native::KEYS) {
        return keys.split(' ').map(str::to_owned).collect();
    }
    let id = message.id.as_deref().and_then(|id| std::str::from_utf8(id).ok());
    let is_new = message.native.get(native::MESSAGE_ID).is_none();
    id.filter(|id| is_new && is_plain(id) && !id.contains(' ')).map(str::to_owned).into_iter().collect()
}

fn with_envelope(message: &Message) -> Headers {
    let mut headers = message.headers.clone();
    headers.retain(|name, _| !own::ALL.contains(&name));
    // An id that was read from the keys must not replace or add the property in a copy.
    let is_copy = message.native.get(native::MESSAGE_ID).is_some();
    if !is_copy || message.id != envelope::bytes(&message.native, native::KEYS) {
        envelope::write_bytes(&mut headers, header::MESSAGE_ID, message.id.as_ref());
    }
    envelope::write_text(&mut headers, header::EVENT_TYPE, message.event_type.as_deref());
    envelope::write_text(&mut headers, header::CORRELATION_ID, message.correlation_id.as_deref());
    envelope::write(message, &mut headers);
    if let Some(at) = message.occurred_at {
        envelope::write_time(&mut headers, at);
    }
    if headers.get(CONTENT_TYPE).is_none() {
        let content_type = envelope::text(&message.native, native::CONTENT_TYPE);
        envelope::write_text(&mut headers, CONTENT_TYPE, content_type.as_deref());
    }
    if message.id.is_none() {
        headers.set(own::ID, "absent");
    }
    headers
}

/// The error states the size and the limit.
pub(crate) fn check_body_size(message: &Message) -> Result<(), String> {
    match message.body.as_ref().map_or(0, Bytes::len) {
        found if found > MAX_BODY => Err(format!("the body has {found} bytes; the maximum is {MAX_BODY}")),
        _ => Ok(()),
    }
}

fn body(message: &Message, headers: &mut Headers) -> Result<(Bytes, i32), Unsendable> {
    let Some(body) = message.body.clone().filter(|body| !body.is_empty()) else {
        headers.set(own::BODY, if message.body.is_some() { "empty" } else { "absent" });
        return Ok((Bytes::from_static(b" "), proto::ENCODING_IDENTITY));
    };
    check_body_size(message).map_err(Unsendable::TooLarge)?;
    match message.native.get(native::DECOMPRESSED) {
        Some(HeaderValue::Bool(true)) => match compression::compress(&body) {
            Ok(compressed) => Ok((compressed, proto::ENCODING_GZIP)),
            Err(error) => Err(Unsendable::TooLarge(format!("failed to compress the body: {error}"))),
        },
        Some(HeaderValue::Bool(false)) => Ok((body, proto::ENCODING_GZIP)),
        _ => Ok((body, proto::ENCODING_IDENTITY)),
    }
}
