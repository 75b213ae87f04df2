use aftercommit_core::driver::envelope::time_from_millis;
use aftercommit_core::{HeaderValue, Headers, Message, Origin};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use pulsar::Payload;
use pulsar::proto::{CompressionType, MessageIdData, MessageMetadata};

use super::{envelope, native, own, provenance};

/// Why a message cannot be read, if so. Delivering it would produce a dead letter that lacks the data needed to decode
/// it.
pub(crate) fn unreadable(metadata: &MessageMetadata) -> Option<&'static str> {
    if let Some(count) = metadata.num_chunks_from_msg.filter(|count| *count > 1) {
        // Producers compress before they split, but the library decompresses each chunk.
        if metadata.compression() != CompressionType::None {
            return Some("the client library cannot decompress chunked messages");
        }
        if metadata.uuid.is_none() || !metadata.chunk_id.is_some_and(|id| (0..count).contains(&id)) {
            return Some("a chunk lacks its uuid or a valid chunk id");
        }
    }
    if !metadata.encryption_keys.is_empty() {
        return Some("the client library does not decrypt end-to-end encrypted messages");
    }
    None
}

/// Converts a received payload to a message. `topic` is the name that the subscription uses.
pub(crate) fn incoming(topic: &str, id: &MessageIdData, payload: Payload) -> Message {
    let Payload { metadata, data } = payload;
    let mut headers: Headers =
        metadata.properties.iter().map(|pair| (pair.key.clone(), HeaderValue::text(&*pair.value))).collect();
    let absent = headers.remove(own::ABSENT_BODY).is_some() && data.is_empty();
    let raw_id = headers.remove(own::RAW_ID);

    let mut message = Message::default();
    message.id = raw_id.and_then(|id| STANDARD.decode(id.as_str()?).ok()).map(Bytes::from);
    message.native = native_of(&metadata);
    provenance::restore(&mut headers, &mut message.native);
    message.headers = headers;
    let published_at = message.native.get(native::PUBLISH_TIME).and_then(HeaderValue::as_i64);
    message.published_at = published_at.and_then(time_from_millis);
    message.key = key(&metadata, &mut message.native);
    message.commands = commands(&metadata);
    message.body = (!absent && !metadata.null_value()).then(|| Bytes::from(data));
    message.origin =
        Origin { destination: topic.to_owned(), routing_key: None, position: Some(position(id)) };
    envelope::read(&mut message, metadata.event_time);
    message
}

/// Formats `ledger:entry:partition` as other clients do, followed by the index within a batch.
pub(crate) fn position(id: &MessageIdData) -> String {
    let place = format!("{}:{}:{}", id.ledger_id, id.entry_id, id.partition.unwrap_or(-1));
    match id.batch_index {
        Some(index) if index >= 0 => format!("{place}:{index}"),
        _ => place,
    }
}

/// The partition key, or the ordering key if there is none.
fn key(metadata: &MessageMetadata, native: &mut Headers) -> Option<Bytes> {
    let Some(key) = metadata.partition_key.as_ref().filter(|_| !metadata.null_partition_key()) else {
        return metadata.ordering_key.clone().map(Bytes::from);
    };
    let bytes = metadata.partition_key_b64_encoded().then(|| STANDARD.decode(key).ok()).flatten();
    if bytes.is_some() || metadata.ordering_key.is_some() {
        native.append(native::KEY_IS_BASE64, HeaderValue::Bool(bytes.is_some()));
    }
    Some(bytes.map_or_else(|| Bytes::copy_from_slice(key.as_bytes()), Bytes::from))
}

fn native_of(metadata: &MessageMetadata) -> Headers {
    let mut kept = Headers::new();
    let number =
        |number: u64| i64::try_from(number).map_or_else(|_| number.to_string().into(), HeaderValue::I64);
    let bytes = |bytes: &Vec<u8>| HeaderValue::Bytes(Bytes::copy_from_slice(bytes));
    kept.append(native::PUBLISH_TIME, number(metadata.publish_time));
    kept.append(native::PRODUCER_NAME, HeaderValue::text(&*metadata.producer_name));
    kept.append(native::SEQUENCE_ID, number(metadata.sequence_id));
    if let Some(version) = &metadata.schema_version {
        kept.append(native::SCHEMA_VERSION, bytes(version));
    }
    if let Some(key) = &metadata.ordering_key {
        kept.append(native::ORDERING_KEY, bytes(key));
    }
    if let Some(cluster) = &metadata.replicated_from {
        kept.append(native::REPLICATED_FROM, HeaderValue::text(cluster));
    }
    kept
}

/// The metadata that the broker acts on.
fn commands(metadata: &MessageMetadata) -> Headers {
    let mut commands = Headers::new();
    if let Some(millis) = metadata.deliver_at_time {
        commands.append(native::DELIVER_AT_TIME, HeaderValue::I64(millis));
    }
    if !metadata.replicate_to.is_empty() {
        commands.append("replicate_to", HeaderValue::text(metadata.replicate_to.join(",")));
    }
    commands
}
