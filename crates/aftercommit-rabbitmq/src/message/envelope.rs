//! Envelope fields that are carried in headers. AMQP adds a timestamp property and has no message key.

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::{Headers, Message};
use bytes::Bytes;
use time::OffsetDateTime;

use super::native;

/// Fills the fields from headers and native properties.
pub(super) fn read(message: &mut Message) {
    envelope::read(message);
    message.occurred_at = occurred_at(&message.headers, &message.native);
    message.key = key(&message.headers);
}

/// Writes the fields that the headers do not contain yet. A header with an equal value of another type keeps its type.
pub(super) fn write(message: &Message, headers: &mut Headers) {
    envelope::write(message, headers);
    if let Some(at) = message.occurred_at
        && occurred_at(headers, &message.native) != Some(at)
    {
        envelope::write_time(headers, at);
    }
    // The aggregate id just written may be the key already.
    if message.key.is_some() && key(headers) != message.key {
        envelope::write_bytes(headers, header::KEY, message.key.as_ref());
    }
}

fn occurred_at(headers: &Headers, properties: &Headers) -> Option<OffsetDateTime> {
    envelope::occurred_at(headers).or_else(|| properties.get(native::TIMESTAMP).and_then(envelope::time))
}

fn key(headers: &Headers) -> Option<Bytes> {
    let aggregate = || envelope::text(headers, header::AGGREGATE_ID).map(Bytes::from);
    envelope::bytes(headers, header::KEY).or_else(aggregate)
}
