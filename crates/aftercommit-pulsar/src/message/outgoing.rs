use std::collections::HashMap;

use aftercommit_core::driver::headers::TooDeep;
use aftercommit_core::{HeaderValue, Headers, Message, Outgoing};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::{envelope, native, own};
use crate::topic::{NOT_A_TOPIC, Topic};

/// A message ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) topic: Topic,
    /// `None` selects the partition by key.
    pub(crate) partition: Option<u32>,
    pub(crate) message: pulsar::producer::Message,
}

/// Why a message cannot be represented in Pulsar.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsendable {
    #[error("{0:?} is not a valid topic name: {NOT_A_TOPIC}")]
    Topic(String),
    #[error(
        "the routing key {0:?} is not a partition number; leave it empty to partition by the message key"
    )]
    Partition(String),
    #[error("{} must be a whole number of milliseconds since the Unix epoch", native::DELIVER_AT_TIME)]
    Time,
    #[error(transparent)]
    TooDeep(#[from] TooDeep),
}

/// Converts a message for Pulsar. Short topic names use the configured namespace.
pub(crate) fn prepare(outgoing: &Outgoing, config: &crate::config::Config) -> Result<Prepared, Unsendable> {
    let (to, message) = (&outgoing.destination, &outgoing.message);
    let topic = Topic::parse(&to.name, config).ok_or_else(|| Unsendable::Topic(to.name.clone()))?;
    let mut headers = as_text(&message.headers)?;
    let event_time = envelope::write(message, &mut headers);
    if message.body.is_none() {
        headers.set(own::ABSENT_BODY, "true");
    }
    if let Some(id) = message.id.as_ref().filter(|id| std::str::from_utf8(id).is_err()) {
        headers.set(own::RAW_ID, STANDARD.encode(id));
    }
    let ordering_key = message.native.get(native::ORDERING_KEY).and_then(HeaderValue::as_bytes);
    let (partition_key, is_base64) = key(message, ordering_key.as_ref());
    let message = pulsar::producer::Message {
        payload: message.body.as_ref().map(|body| body.to_vec()).unwrap_or_default(),
        properties: properties(headers),
        partition_key,
        partition_key_b64_encoded: is_base64.then_some(true),
        ordering_key: ordering_key.map(|key| key.to_vec()),
        event_time,
        deliver_at_time: deliver_at_time(message)?,
        ..pulsar::producer::Message::default()
    };
    Ok(Prepared {
        topic,
        partition: partition(&to.routing_key, outgoing.message.event_type.as_deref())?,
        message,
    })
}

fn deliver_at_time(message: &Message) -> Result<Option<i64>, Unsendable> {
    let wanted = message.native.get(native::DELIVER_AT_TIME);
    wanted.map(|time| time.as_i64().ok_or(Unsendable::Time)).transpose()
}

/// Converts every header value to text. Null becomes the empty string.
fn as_text(headers: &Headers) -> Result<Headers, TooDeep> {
    let text = |value: &HeaderValue| match value {
        HeaderValue::Null => Ok(String::new()),
        value => value.to_text(),
    };
    headers.iter().map(|(name, value)| Ok((name.to_owned(), HeaderValue::text(text(value)?)))).collect()
}

/// The client library takes a map, so only the last value of a repeated name is kept. That is also the one that readers
/// use.
fn properties(headers: Headers) -> HashMap<String, String> {
    headers
        .into_iter()
        .filter_map(|(name, value)| value.as_str().map(str::to_owned).map(|text| (name, text)))
        .collect()
}

/// The partition key, and whether it is base64.
fn key(message: &Message, ordering_key: Option<&Bytes>) -> (Option<String>, bool) {
    let encoding = message.native.get(native::KEY_IS_BASE64);
    let is_base64 = encoding == Some(&HeaderValue::Bool(true));
    let Some(key) = message.key.as_ref().filter(|key| encoding.is_some() || Some(*key) != ordering_key)
    else {
        return (None, false);
    };
    match std::str::from_utf8(key) {
        Ok(text) if !is_base64 => (Some(text.to_owned()), false),
        _ => (Some(STANDARD.encode(key)), true),
    }
}

/// The event type selects no partition: a producer that does not know its broker sets it for those that route by it.
fn partition(routing_key: &str, event_type: Option<&str>) -> Result<Option<u32>, Unsendable> {
    let is_number = routing_key.bytes().all(|byte| byte.is_ascii_digit());
    if routing_key.is_empty() || (!is_number && event_type == Some(routing_key)) {
        return Ok(None);
    }
    let number = is_number.then(|| routing_key.parse().ok());
    number.flatten().map(Some).ok_or_else(|| Unsendable::Partition(routing_key.to_owned()))
}

impl Prepared {
    /// An upper estimate of the encoded size, including metadata.
    pub(crate) fn len(&self) -> usize {
        /// The producer name, sequence id, timestamps and field tags.
        const METADATA: usize = 256;
        /// Two tags and two lengths.
        const PER_PROPERTY: usize = 16;
        let message = &self.message;
        let optional = |bytes: Option<usize>| bytes.unwrap_or(0);
        let properties =
            message.properties.iter().map(|(name, value)| name.len() + value.len() + PER_PROPERTY);
        message.payload.len()
            + properties.sum::<usize>()
            + optional(message.partition_key.as_ref().map(String::len))
            + optional(message.ordering_key.as_ref().map(Vec::len))
            + METADATA
    }
}
