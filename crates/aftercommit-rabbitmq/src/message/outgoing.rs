use aftercommit_core::{HeaderValue, Headers, Message, Outgoing};
use bytes::Bytes;
use lapin::BasicProperties;
use lapin::types::ShortString;

use super::replacement::{EXPIRATION, USER_ID, property};
use super::value::{short, table_len, table_out};
use super::{CORRELATION_ID, TYPE, Unsendable, envelope, is_command, native, own};

/// A message that is ready to send. All lengths are validated, so lapin does not panic and the broker does not close
/// the channel.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) exchange: ShortString,
    pub(crate) routing_key: ShortString,
    pub(crate) properties: BasicProperties,
    pub(crate) body: Bytes,
    /// The size of the content header frame's payload.
    pub(crate) header_len: usize,
}

/// Converts a message to AMQP and tags it with `nonce`.
pub(crate) fn prepare(outgoing: &Outgoing, nonce: &str) -> Result<Prepared, Unsendable> {
    let message = &outgoing.message;
    let exchange = short(&outgoing.destination.name, "the exchange's name")?;
    let routing_key = short(&outgoing.destination.routing_key, "the routing key")?;
    let headers = table_out(&headers_of(message, nonce)?)?;
    let mut header_len = 14 + table_len(&headers) + 1;
    let mut text = |value: Option<&str>, what| {
        let text = value.map(|value| short(value, what)).transpose()?;
        header_len += text.as_ref().map_or(0, |text| 1 + text.as_str().len());
        Ok::<_, Unsendable>(text)
    };

    let mut properties = BasicProperties::default().with_headers(headers).with_delivery_mode(2);
    for (value, what, set) in texts(message) {
        if let Some(value) = text(value.filter(|value| !value.contains('\0')), what)? {
            properties = set(properties, value);
        }
    }
    if let Some(priority) = message.native.get(native::PRIORITY).and_then(HeaderValue::as_i64)
        && let Ok(priority) = u8::try_from(priority)
    {
        properties = properties.with_priority(priority);
        header_len += 1;
    }
    if let Some(HeaderValue::Timestamp(seconds)) = message.native.get(native::TIMESTAMP) {
        properties = properties.with_timestamp(*seconds);
        header_len += 8;
    }
    let body = message.body.clone().unwrap_or_default();
    Ok(Prepared { exchange, routing_key, properties, body, header_len })
}

fn headers_of(message: &Message, nonce: &str) -> Result<Headers, Unsendable> {
    if let Some((name, _)) = message.headers.iter().find(|(name, _)| is_command(name)) {
        return Err(Unsendable::Command(name.to_owned()));
    }
    let mut headers = message.headers.clone();
    envelope::write(message, &mut headers);
    headers.set(own::NONCE, nonce);
    if message.body.is_none() {
        headers.set(own::ABSENT_BODY, HeaderValue::Bool(true));
    }
    if let Some(id) = &message.id
        && text_id(message).is_none()
    {
        headers.set(own::RAW_ID, HeaderValue::Bytes(id.clone()));
    }
    let raw_properties = properties_with_nul(message);
    if !raw_properties.is_empty() {
        headers.set(own::RAW_PROPERTIES, HeaderValue::Table(raw_properties));
    }
    Ok(headers)
}

fn properties_with_nul(message: &Message) -> Headers {
    let mut properties = Headers::new();
    for (value, name, _) in texts(message) {
        if let Some(value) = value.filter(|value| value.contains('\0')) {
            properties.append(name, value);
        }
    }
    properties
}

/// The id, if it fits `message_id`.
fn text_id(message: &Message) -> Option<&str> {
    std::str::from_utf8(message.id.as_deref()?).ok().filter(|id| id.len() <= 255 && !id.contains('\0'))
}

type Set = fn(BasicProperties, ShortString) -> BasicProperties;

/// The short-string properties. A native property that is not text comes from another broker and is skipped.
fn texts(message: &Message) -> [(Option<&str>, &'static str, Set); 10] {
    let native = |name| message.native.get(name).and_then(HeaderValue::as_str);
    [
        (text_id(message), "message_id", BasicProperties::with_message_id),
        (message.event_type.as_deref(), TYPE, BasicProperties::with_type),
        (message.correlation_id.as_deref(), CORRELATION_ID, BasicProperties::with_correlation_id),
        (native(native::CONTENT_TYPE), native::CONTENT_TYPE, BasicProperties::with_content_type),
        (native(native::CONTENT_ENCODING), native::CONTENT_ENCODING, BasicProperties::with_content_encoding),
        (native(native::REPLY_TO), native::REPLY_TO, BasicProperties::with_reply_to),
        (native(native::APP_ID), native::APP_ID, BasicProperties::with_app_id),
        (native(native::CLUSTER_ID), native::CLUSTER_ID, BasicProperties::with_cluster_id),
        (property(message, EXPIRATION), EXPIRATION, BasicProperties::with_expiration),
        (property(message, USER_ID), USER_ID, BasicProperties::with_user_id),
    ]
}
