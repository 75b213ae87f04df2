//! Envelope fields. All except the key are stored in headers.

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::{HeaderValue, Headers, Message};

use super::{CONTENT_TYPE, native};

/// Fills the fields from the received headers.
pub(super) fn read(message: &mut Message) {
    envelope::read(message);
    message.id = envelope::bytes(&message.headers, header::MESSAGE_ID);
    message.event_type = envelope::text(&message.headers, header::EVENT_TYPE);
    message.correlation_id = envelope::text(&message.headers, header::CORRELATION_ID);
    if let Some(text) = envelope::text(&message.headers, CONTENT_TYPE) {
        message.native.set(native::CONTENT_TYPE, HeaderValue::ShortText(text));
    }
}

/// Writes the fields that the outgoing headers do not already contain.
pub(super) fn write(message: &Message, headers: &mut Headers) {
    envelope::write_bytes(headers, header::MESSAGE_ID, message.id.as_ref());
    envelope::write_text(headers, header::EVENT_TYPE, message.event_type.as_deref());
    envelope::write(message, headers);
    envelope::write_text(headers, header::CORRELATION_ID, message.correlation_id.as_deref());
    if let Some(at) = message.occurred_at {
        envelope::write_time(headers, at);
    }
    if headers.get(CONTENT_TYPE).is_none()
        && let Some(text) = message.native.get(native::CONTENT_TYPE).and_then(HeaderValue::as_str)
    {
        headers.set(CONTENT_TYPE, text);
    }
}
