use aftercommit_core::headers::TooDeep;
use aftercommit_core::{HeaderValue, Headers, Outgoing, dead_letter, origin};
use bytes::Bytes;
use rdkafka::message::{Header, OwnedHeaders};

use super::{FIRST_TIMESTAMP, envelope, native};
use crate::topology::is_retry_or_dead_letter;

/// A message ready to be sent. It has no timestamp: the record's is that of sending, since retention counts from it, and the
/// broker deletes a message with an old one before anybody has read it.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) topic: String,
    /// `None`: by the key.
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<Bytes>,
    pub(crate) body: Option<Bytes>,
    headers: Headers,
}

/// Why a message has no form in Kafka.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsendable {
    #[error("{0:?} is no topic's name: 1 to 249 of the letters a-z, A-Z, 0-9, . _ -")]
    Topic(String),
    #[error("the routing key {0:?} is no partition's number; empty, the message's key decides")]
    Partition(String),
    #[error(transparent)]
    TooDeep(#[from] TooDeep),
    #[error("a header's name has a NUL, at which readers would cut it")]
    Nul,
}

/// Maps a message to a record.
pub(crate) fn prepare(outgoing: &Outgoing) -> Result<Prepared, Unsendable> {
    let (to, message) = (&outgoing.destination, &outgoing.message);
    if !crate::topology::is_topic(&to.name) {
        return Err(Unsendable::Topic(to.name.clone()));
    }
    let mut headers = to_wire(&message.headers)?;
    envelope::write(message, &mut headers);
    if let Some(millis) = first_timestamp(outgoing) {
        headers.set(FIRST_TIMESTAMP, millis.to_string());
    }
    if headers.iter().any(|(name, _)| name.contains('\0')) {
        return Err(Unsendable::Nul);
    }
    Ok(Prepared {
        topic: to.name.clone(),
        partition: partition(&to.routing_key)?,
        key: message.key.clone(),
        body: message.body.clone(),
        headers,
    })
}

/// Travels with the origin, so a copy that was shortened to fit has neither.
fn first_timestamp(Outgoing { destination, message, .. }: &Outgoing) -> Option<i64> {
    let has_origin = [dead_letter::header::DESTINATION, origin::header::DESTINATION]
        .iter()
        .any(|name| message.headers.get(name).is_some());
    let is_copy = has_origin && is_retry_or_dead_letter(&destination.name);
    message.native.get(native::TIMESTAMP).filter(|_| is_copy)?.as_i64()
}

fn partition(routing_key: &str) -> Result<Option<i32>, Unsendable> {
    if routing_key.is_empty() {
        return Ok(None);
    }
    let number = routing_key.bytes().all(|byte| byte.is_ascii_digit()).then(|| routing_key.parse().ok());
    number.flatten().map(Some).ok_or_else(|| Unsendable::Partition(routing_key.to_owned()))
}

impl Prepared {
    pub(crate) fn headers(&self) -> OwnedHeaders {
        self.headers.iter().fold(
            OwnedHeaders::new_with_capacity(self.headers.len()),
            |headers, (key, value)| {
                let value = value.as_bytes();
                headers.insert(Header { key, value: value.as_deref() })
            },
        )
    }

    /// The bytes of key, headers and body.
    pub(crate) fn len(&self) -> usize {
        let optional = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|(name, value)| name.len() + optional(value.as_bytes().as_ref()));
        optional(self.key.as_ref()) + optional(self.body.as_ref()) + headers.sum::<usize>()
    }
}

/// Headers as they travel: each value a text or null. Order and repeated names are kept.
fn to_wire(headers: &Headers) -> Result<Headers, Unsendable> {
    headers.iter().map(|(name, value)| Ok((name.to_owned(), value_out(value)?))).collect()
}

fn value_out(value: &HeaderValue) -> Result<HeaderValue, Unsendable> {
    Ok(match value {
        HeaderValue::Null => HeaderValue::Null,
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => HeaderValue::Text(bytes.clone()),
        value => HeaderValue::text(value.to_text()?),
    })
}
