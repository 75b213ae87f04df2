//! Converts a message for publishing. A record is always stamped with the send time, because retention would delete one with an
//! old timestamp early.

use aftercommit_core::driver::headers::TooDeep;
use aftercommit_core::driver::{dead_letter, origin};
use aftercommit_core::{HeaderValue, Headers, Outgoing};
use bytes::Bytes;
use rdkafka::message::{Header, OwnedHeaders};

use super::{FIRST_TIMESTAMP, envelope, native};
use crate::topology::is_retry_or_dead_letter;

/// A record ready to send. It is always stamped with the send time: retention counts from the timestamp, so the broker
/// could delete a record with an old one before it is read.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) topic: String,
    /// `None` partitions by key.
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<Bytes>,
    pub(crate) body: Option<Bytes>,
    headers: Headers,
}

/// Why a message cannot be represented as a Kafka record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsendable {
    #[error("invalid topic name {0:?}: use 1 to 249 of the characters a-z, A-Z, 0-9, . _ -")]
    Topic(String),
    #[error("routing key {0:?} is not a partition number; leave it empty to partition by the message key")]
    Partition(String),
    #[error(transparent)]
    TooDeep(#[from] TooDeep),
    #[error("a header name contains a NUL byte, at which consumers would truncate it")]
    Nul,
}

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
        partition: partition(&to.routing_key, message.event_type.as_deref())?,
        key: message.key.clone(),
        body: message.body.clone(),
        headers,
    })
}

/// Sent only together with the origin headers, so a copy that was trimmed to fit has neither.
fn first_timestamp(Outgoing { destination, message, .. }: &Outgoing) -> Option<i64> {
    let has_origin = [dead_letter::header::DESTINATION, origin::header::DESTINATION]
        .iter()
        .any(|name| message.headers.get(name).is_some());
    let is_copy = has_origin && is_retry_or_dead_letter(&destination.name);
    message.native.get(native::TIMESTAMP).filter(|_| is_copy)?.as_i64()
}

/// The event type selects no partition: a producer that does not know its broker sets it for those that route by it.
fn partition(routing_key: &str, event_type: Option<&str>) -> Result<Option<i32>, Unsendable> {
    let is_number = routing_key.bytes().all(|byte| byte.is_ascii_digit());
    if routing_key.is_empty() || (!is_number && event_type == Some(routing_key)) {
        return Ok(None);
    }
    let number = is_number.then(|| routing_key.parse().ok());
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

    /// The size of key, headers and body in bytes.
    pub(crate) fn len(&self) -> usize {
        let optional = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|(name, value)| name.len() + optional(value.as_bytes().as_ref()));
        optional(self.key.as_ref()) + optional(self.body.as_ref()) + headers.sum::<usize>()
    }
}

/// Converts each value to bytes or null, Kafka's only header types. Keeps order and repeated names.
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
