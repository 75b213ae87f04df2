//! Maps envelope fields to and from headers, for brokers that have no native property for them.
//!
//! [`write()`] adds nothing that [`read`] would already find, so a header that has the right value in another type
//! keeps that type.

use bytes::Bytes;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::headers::{HeaderValue, Headers};
use crate::message::Message;

/// Names of the headers that carry envelope fields.
pub mod header {
    /// [`Message::id`](crate::Message::id).
    pub const MESSAGE_ID: &str = "messageId";
    /// [`Message::event_type`](crate::Message::event_type).
    pub const EVENT_TYPE: &str = "eventType";
    /// [`Message::schema_version`](crate::Message::schema_version).
    pub const SCHEMA_VERSION: &str = "schemaVersion";
    /// [`Message::aggregate_id`](crate::Message::aggregate_id).
    pub const AGGREGATE_ID: &str = "aggregateId";
    /// [`Message::trace_id`](crate::Message::trace_id).
    pub const TRACE_ID: &str = "traceId";
    /// The W3C trace context, which supplies the trace id if [`TRACE_ID`] is missing. See [`trace`](crate::driver::trace).
    pub const TRACEPARENT: &str = "traceparent";
    /// [`Message::correlation_id`](crate::Message::correlation_id).
    pub const CORRELATION_ID: &str = "correlationId";
    /// [`Message::occurred_at`](crate::Message::occurred_at), as RFC 3339 text or as a timestamp.
    pub const OCCURRED_AT: &str = "occurredAt";
    /// [`Message::key`](crate::Message::key).
    pub const KEY: &str = "key";
    /// The event's sequence number within its aggregate, from 1, if the producer sets one. It has no
    /// [`Message`](crate::Message) field; read it from the headers.
    pub const SEQUENCE: &str = "aggregateSequence";
}

/// Fills schema version, aggregate id, trace id and time from the message's headers.
pub fn read(message: &mut Message) {
    message.schema_version = text(&message.headers, header::SCHEMA_VERSION);
    message.aggregate_id = text(&message.headers, header::AGGREGATE_ID);
    message.trace_id = trace_id(&message.headers);
    message.occurred_at = occurred_at(&message.headers);
}

/// Writes schema version, aggregate id and trace id, unless `headers` already has those values.
///
/// The time is written separately by [`write_time`], because some brokers have a native property for it.
pub fn write(message: &Message, headers: &mut Headers) {
    write_text(headers, header::SCHEMA_VERSION, message.schema_version.as_deref());
    write_text(headers, header::AGGREGATE_ID, message.aggregate_id.as_deref());
    if message.trace_id.is_some() && trace_id(headers) != message.trace_id {
        write_text(headers, header::TRACE_ID, message.trace_id.as_deref());
    }
}

/// Reads a header as text. Integers of any width are formatted in decimal.
#[must_use]
pub fn text(headers: &Headers, name: &str) -> Option<String> {
    let value = headers.get(name)?;
    value.as_str().map(str::to_owned).or_else(|| value.as_i64().map(|number| number.to_string()))
}

/// Writes a text header, unless `field` is `None` or the header already has that value.
pub fn write_text(headers: &mut Headers, name: &str, field: Option<&str>) {
    if let Some(value) = field
        && text(headers, name).as_deref() != Some(value)
    {
        headers.set(name, value);
    }
}

/// Reads a header as bytes. Returns `None` if it is absent or null.
#[must_use]
pub fn bytes(headers: &Headers, name: &str) -> Option<Bytes> {
    headers.get(name).and_then(HeaderValue::as_bytes)
}

/// Writes bytes as a text header, unless `field` is `None` or the header already has that value.
pub fn write_bytes(headers: &mut Headers, name: &str, field: Option<&Bytes>) {
    if let Some(value) = field
        && bytes(headers, name).as_ref() != Some(value)
    {
        headers.set(name, HeaderValue::Text(value.clone()));
    }
}

/// Reads the trace id from its own header, or else from a W3C `traceparent`.
#[must_use]
pub(crate) fn trace_id(headers: &Headers) -> Option<String> {
    text(headers, header::TRACE_ID).or_else(|| {
        // Version "-" 32 hex digits "-" …
        let mut parts = headers.get(header::TRACEPARENT)?.as_str()?.split('-');
        let id = parts.nth(1)?;
        (id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| id.to_owned())
    })
}

/// Reads the time at which the event occurred.
#[must_use]
pub fn occurred_at(headers: &Headers) -> Option<OffsetDateTime> {
    headers.get(header::OCCURRED_AT).and_then(time)
}

/// Writes the time as RFC 3339, unless the header already has that value. A time outside the years 0 to 9999 cannot be
/// represented and is omitted.
pub fn write_time(headers: &mut Headers, at: OffsetDateTime) {
    if occurred_at(headers) != Some(at)
        && let Ok(at) = at.format(&Rfc3339)
    {
        headers.set(header::OCCURRED_AT, at);
    }
}

/// Converts milliseconds since the Unix epoch. Returns `None` if the time is out of range.
#[must_use]
pub fn time_from_millis(millis: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).ok()
}

/// Parses RFC 3339 text or a timestamp.
#[must_use]
pub fn time(value: &HeaderValue) -> Option<OffsetDateTime> {
    match value {
        HeaderValue::Timestamp(seconds) => {
            OffsetDateTime::from_unix_timestamp(i64::try_from(*seconds).ok()?).ok()
        }
        other => OffsetDateTime::parse(other.as_str()?, &Rfc3339).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_already_in_headers_are_not_rewritten() {
        let mut message = Message::new("");
        message.headers.append(header::SCHEMA_VERSION, HeaderValue::U8(2));
        message
            .headers
            .append(header::TRACEPARENT, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
        message.headers.append(header::OCCURRED_AT, HeaderValue::Timestamp(86_400));
        message.headers.append(header::KEY, HeaderValue::Bytes(Bytes::from_static(b"k")));
        read(&mut message);
        message.key = bytes(&message.headers, header::KEY);
        assert_eq!(message.trace_id.as_deref(), Some("0af7651916cd43dd8448eb211c80319c"));

        let mut headers = message.headers.clone();
        write(&message, &mut headers);
        write_time(&mut headers, message.occurred_at.unwrap());
        write_bytes(&mut headers, header::KEY, message.key.as_ref());
        assert_eq!(headers, message.headers);

        message.schema_version = Some("3".to_owned());
        message.trace_id = Some("trace-1".to_owned());
        write(&message, &mut headers);
        assert_eq!(headers.get(header::SCHEMA_VERSION), Some(&HeaderValue::text("3")));
        assert_eq!(headers.get(header::TRACE_ID), Some(&HeaderValue::text("trace-1")));
    }

    #[test]
    fn null_header_reads_as_absent() {
        let mut headers = Headers::new();
        headers.append(header::MESSAGE_ID, HeaderValue::Null);
        headers.append(header::EVENT_TYPE, HeaderValue::Null);
        assert_eq!((bytes(&headers, header::MESSAGE_ID), text(&headers, header::EVENT_TYPE)), (None, None));
        let before = headers.clone();
        write_bytes(&mut headers, header::MESSAGE_ID, None);
        assert_eq!(headers, before, "a null header is kept");
    }
}
