//! Converts a received message.

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::driver::identity::position;
use aftercommit_core::{HeaderValue, Headers, Message, Origin};
use bytes::Bytes;
use md5::{Digest as _, Md5};

use super::identity::Sighting;
use super::{CONTENT_TYPE, KEYLESS_GROUP, Positions, compression, native, own, packing, properties};
use crate::client::proto;
use crate::config::IdFrom;

/// A received message and what the source needs to settle it.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) message: Message,
    pub(crate) receipt: proto::AckMessageEntry,
    pub(crate) sighting: Sighting,
    pub(crate) is_redelivery: bool,
    /// The body does not match its checksum.
    pub(crate) is_corrupt: bool,
    /// Why the body is still compressed.
    pub(crate) unreadable: Option<String>,
}

/// `topic` is the name that the subscription uses.
pub(crate) fn incoming(topic: &str, id: IdFrom, positions: &mut Positions, wire: proto::Message) -> Incoming {
    let digest = wire.system_properties.as_ref().and_then(|system| system.body_digest.as_ref());
    let is_corrupt = digest.is_some_and(|digest| {
        digest.r#type == proto::DIGEST_TYPE_MD5
            && !digest.checksum.eq_ignore_ascii_case(&hex::encode(Md5::digest(&wire.body)))
    });
    let wire = packing::unpack(wire);
    let system = wire.system_properties.unwrap_or_default();
    let mut message = Message::default();
    (message.headers, message.commands) = properties::read(wire.user_properties);
    message.native = native_of(&system);
    for (property, name) in [(own::KEYS, native::KEYS), (own::NATIVE_ID, native::MESSAGE_ID)] {
        if let Some(value) = message.headers.remove(property) {
            message.native.set(name, value);
        }
    }

    let (mut body, mut unreadable) = (wire.body, None);
    if system.body_encoding == proto::ENCODING_GZIP {
        match compression::decompress(&body) {
            Ok(plain) => body = plain,
            Err(error) => unreadable = Some(format!("failed to decompress the body: {error}")),
        }
        message.native.append(native::DECOMPRESSED, HeaderValue::Bool(unreadable.is_none()));
        if let Some(reason) = &unreadable {
            message.native.append(aftercommit_core::driver::message::UNREADABLE, reason.as_str());
        }
    }
    message.body = match message.headers.remove(own::BODY).as_ref().and_then(HeaderValue::as_str) {
        Some("absent") => None,
        Some("empty") => Some(Bytes::new()),
        _ => Some(body),
    };
    let key = message.headers.remove(own::KEY).and_then(|key| key.as_bytes());
    let group = system.message_group.as_ref().filter(|group| *group != KEYLESS_GROUP);
    message.key = key.or_else(|| group.cloned().map(Bytes::from));
    let is_redelivery = message.headers.remove(own::REDELIVERED).is_some() || system.delivery_attempt > 1;
    let is_id_absent = message.headers.remove(own::ID).is_some();
    let (position, mut sighting) = positions.of(&system, &message);
    // Their producer identifies each event, or is aftercommit, which sends no batches.
    if is_id_absent
        || [header::MESSAGE_ID, position::HEADER].iter().any(|name| message.headers.get(name).is_some())
    {
        sighting.member = None;
    }

    envelope::read(&mut message);
    message.id = match id {
        IdFrom::Auto => envelope::bytes(&message.headers, header::MESSAGE_ID)
            .or_else(|| (!is_id_absent).then(|| position.clone().into())),
        IdFrom::Property => envelope::bytes(&message.headers, header::MESSAGE_ID),
        IdFrom::Key => envelope::bytes(&message.native, native::KEYS),
    };
    message.event_type = envelope::text(&message.headers, header::EVENT_TYPE);
    message.correlation_id = envelope::text(&message.headers, header::CORRELATION_ID);
    if let Some(text) = envelope::text(&message.headers, CONTENT_TYPE) {
        message.native.append(native::CONTENT_TYPE, HeaderValue::ShortText(text));
    }
    message.origin = Origin {
        destination: topic.to_owned(),
        routing_key: system.tag.filter(|tag| !tag.is_empty()),
        position: Some(position),
    };
    // Earlier releases used RocketMQ's id alone as the position.
    let current = message.origin.clone();
    let former = Origin { position: Some(system.message_id.clone()), ..Origin::new(topic) };
    position::set_origins(&mut message, current, [former]);
    let receipt = proto::AckMessageEntry {
        message_id: system.message_id,
        receipt_handle: system.receipt_handle,
        status: None,
    };
    Incoming { message, receipt, sighting, is_redelivery, is_corrupt, unreadable }
}

fn native_of(system: &proto::SystemProperties) -> Headers {
    let mut kept = Headers::new();
    for (name, text) in [
        (native::MESSAGE_ID, &*system.message_id),
        (native::KEYS, system.keys.join(" ").trim()),
        (native::BORN_HOST, &system.born_host),
        (native::TRACE_CONTEXT, system.trace_context.as_deref().unwrap_or_default()),
    ] {
        if !text.is_empty() {
            kept.append(name, text);
        }
    }
    if let Some(at) = &system.born_timestamp {
        kept.append(native::BORN_TIMESTAMP, at.millis());
    }
    kept
}
