//! Envelope fields. All but the key and the event time are carried in properties.

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::{HeaderValue, Headers, Message};
use time::OffsetDateTime;

use super::{CONTENT_TYPE, native};

const NANOS: i128 = 1_000_000;

/// Fills the fields from incoming headers and the metadata's `event_time`.
pub(super) fn read(message: &mut Message, event_time: Option<u64>) {
    envelope::read(message);
    let headers = &message.headers;
    message.id = message.id.take().or_else(|| envelope::bytes(headers, header::MESSAGE_ID));
    message.event_type = envelope::text(headers, header::EVENT_TYPE);
    message.correlation_id = envelope::text(headers, header::CORRELATION_ID);
    if let Some(text) = envelope::text(headers, CONTENT_TYPE) {
        message.native.set(native::CONTENT_TYPE, HeaderValue::ShortText(text));
    }
    // Clients write 0 for an unset event time.
    let Some(millis) = event_time.filter(|millis| *millis > 0) else { return };
    let Ok(millis) = i64::try_from(millis) else { return };
    message.occurred_at = message.occurred_at.or(envelope::time_from_millis(millis));
    if message.occurred_at.and_then(whole_millis) != event_time {
        message.native.set(native::EVENT_TIME, HeaderValue::I64(millis));
    }
}

/// Writes the fields that the outgoing headers do not contain yet. Returns the event time.
pub(super) fn write(message: &Message, headers: &mut Headers) -> Option<u64> {
    if let Some(id) = message.id.as_ref().filter(|id| std::str::from_utf8(id).is_ok()) {
        envelope::write_bytes(headers, header::MESSAGE_ID, Some(id));
    }
    envelope::write_text(headers, header::EVENT_TYPE, message.event_type.as_deref());
    envelope::write(message, headers);
    envelope::write_text(headers, header::CORRELATION_ID, message.correlation_id.as_deref());
    if headers.get(CONTENT_TYPE).is_none()
        && let Some(text) = message.native.get(native::CONTENT_TYPE).and_then(HeaderValue::as_str)
    {
        headers.set(CONTENT_TYPE, text);
    }
    let shown = message.native.get(native::EVENT_TIME).and_then(HeaderValue::as_i64);
    let shown = shown.and_then(|millis| u64::try_from(millis).ok()).filter(|millis| *millis > 0);
    let event_time = shown.or_else(|| message.occurred_at.and_then(whole_millis));
    if let Some(at) = message.occurred_at
        && (headers.get(header::OCCURRED_AT).is_some() || !is_exact(event_time, at))
    {
        envelope::write_time(headers, at);
    }
    event_time
}

/// Converts to Pulsar's event time, which must be positive because 0 means unset.
fn whole_millis(at: OffsetDateTime) -> Option<u64> {
    u64::try_from(at.unix_timestamp_nanos() / NANOS).ok().filter(|millis| *millis > 0)
}

/// Whether the event time represents `at` without losing precision or its offset.
fn is_exact(event_time: Option<u64>, at: OffsetDateTime) -> bool {
    event_time.is_some_and(|millis| i128::from(millis) * NANOS == at.unix_timestamp_nanos())
        && at.offset().is_utc()
}
