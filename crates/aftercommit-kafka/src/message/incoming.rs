use std::panic::{AssertUnwindSafe, catch_unwind};

use aftercommit_core::driver::envelope::time_from_millis;
use aftercommit_core::{HeaderValue, Headers, Message, Origin};
use bytes::{Buf as _, Bytes};
use rdkafka::message::Message as Record;
use tracing::warn;

use super::{FIRST_TIMESTAMP, UNREADABLE, envelope, native};

/// The length that marks a null field. No field is that long: Kafka's lengths are signed.
const NULL: u32 = u32::MAX;

/// Room for the lengths and a typical set of headers.
const HEADER_ROOM: usize = 96;

/// Up to this size, the body shares its allocation with the key and headers, and stays in memory if they outlive the delivery.
const MAX_SHARED_BODY: usize = 4096;

/// A record in one allocation, as it waits for delivery. A [`Message`] has about ten, and tens of thousands of those
/// fragment the heap, which slows every thread.
#[derive(Debug)]
pub(crate) struct Packed {
    /// The key, each header's name and value, and the body. All but the body are preceded by their length.
    fields: Vec<u8>,
    /// Where the body starts; `None` for a tombstone.
    body: Option<usize>,
    timestamp: Option<i64>,
}

impl Packed {
    pub(crate) fn new<R: Record>(record: &R) -> Self {
        let (key, body) = (record.key(), record.payload());
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let mut fields = Vec::with_capacity(HEADER_ROOM + length(key) + length(body));
        write(&mut fields, key);
        if let Some(headers) = record.headers() {
            write_headers(&mut fields, headers);
        }
        let start = body.map(|_| fields.len());
        fields.reserve_exact(length(body));
        fields.extend_from_slice(body.unwrap_or_default());
        Self { fields, body: start, timestamp: record.timestamp().to_millis() }
    }

    /// The size of its allocation.
    pub(crate) const fn size(&self) -> usize {
        self.fields.capacity()
    }

    pub(crate) fn into_message(self, topic: &str, partition: i32, offset: i64) -> Message {
        let mut message = Message::default();
        let mut rest = Bytes::from(self.fields);
        message.body = self.body.map(|start| rest.split_off(start));
        if message.body.as_ref().is_some_and(|body| body.len() > MAX_SHARED_BODY) {
            rest = Bytes::copy_from_slice(&rest);
        }
        message.key = read(&mut rest);
        message.headers = read_headers(rest);

        let first = message.headers.remove(FIRST_TIMESTAMP).and_then(|value| value.as_str()?.parse().ok());
        if let Some(millis) = first.or(self.timestamp) {
            message.native = Headers::from_iter([(native::TIMESTAMP.to_owned(), HeaderValue::I64(millis))]);
            message.published_at = time_from_millis(millis);
        }
        message.origin = Origin {
            destination: topic.to_owned(),
            routing_key: None,
            position: Some(format!("{partition}/{offset}")),
        };
        envelope::read(&mut message);
        message
    }
}

pub(super) fn write_headers<H: rdkafka::message::Headers>(fields: &mut Vec<u8>, record: &H) {
    for index in 0..record.count() {
        // Brokers accept names that are not UTF-8, but rdkafka panics on them, which also loses the value.
        let header = catch_unwind(AssertUnwindSafe(|| record.try_get(index))).ok().flatten();
        let (name, value) = header.map(|header| (header.key, header.value)).unwrap_or_else(|| {
            warn!(index, "header name is not UTF-8; dropping its value");
            (UNREADABLE, None)
        });
        write(fields, Some(name.as_bytes()));
        write(fields, value);
    }
}

pub(super) fn read_headers(mut fields: Bytes) -> Headers {
    let header = || {
        let name = String::from_utf8_lossy(&read(&mut fields)?).into_owned();
        let value = read(&mut fields);
        Some((name, value.map_or(HeaderValue::Null, HeaderValue::Text)))
    };
    std::iter::from_fn(header).collect()
}

fn write(fields: &mut Vec<u8>, field: Option<&[u8]>) {
    let length = field.and_then(|field| u32::try_from(field.len()).ok()).unwrap_or(NULL);
    fields.extend_from_slice(&length.to_ne_bytes());
    fields.extend_from_slice(field.unwrap_or_default());
}

/// Takes the next field. Returns `None` if it is null, and at the end.
fn read(fields: &mut Bytes) -> Option<Bytes> {
    let length = fields.try_get_u32_ne().ok().filter(|length| *length != NULL)?;
    let length = usize::try_from(length).ok().filter(|length| *length <= fields.len())?;
    Some(fields.split_to(length))
}
