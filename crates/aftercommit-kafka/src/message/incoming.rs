use std::panic::{AssertUnwindSafe, catch_unwind};

use aftercommit_core::{HeaderValue, Headers, Message, Origin};
use bytes::Bytes;
use rdkafka::message::Message as Record;
use tracing::warn;

use super::{FIRST_TIMESTAMP, UNREADABLE, envelope, native};

pub(crate) fn incoming<R: Record>(record: &R) -> Message {
    let mut message = Message::default();
    message.key = record.key().map(Bytes::copy_from_slice);
    message.body = record.payload().map(Bytes::copy_from_slice);
    message.headers = record.headers().map(headers).unwrap_or_default();
    let first = message.headers.remove(FIRST_TIMESTAMP).and_then(|value| value.as_str()?.parse().ok());
    if let Some(millis) = first.or_else(|| record.timestamp().to_millis()) {
        message.native = Headers::from_iter([(native::TIMESTAMP.to_owned(), HeaderValue::I64(millis))]);
    }
    message.origin = Origin {
        destination: record.topic().to_owned(),
        routing_key: None,
        position: Some(format!("{}/{}", record.partition(), record.offset())),
    };
    envelope::read(&mut message);
    message
}

pub(super) fn headers<H: rdkafka::message::Headers>(record: &H) -> Headers {
    (0..record.count())
        .map(|index| {
            // Brokers accept names that are not UTF-8, but rdkafka panics on them, which also loses the value.
            let read = AssertUnwindSafe(|| {
                record.try_get(index).map(|header| (header.key.to_owned(), value(header.value)))
            });
            catch_unwind(read).ok().flatten().unwrap_or_else(|| {
                warn!(index, "header name is not UTF-8; dropping its value");
                (UNREADABLE.to_owned(), HeaderValue::Null)
            })
        })
        .collect()
}

fn value(bytes: Option<&[u8]>) -> HeaderValue {
    bytes.map_or(HeaderValue::Null, |bytes| HeaderValue::Text(Bytes::copy_from_slice(bytes)))
}
