use aftercommit_core::{Destination, HeaderValue, Headers, Message, Outgoing};
use bytes::Bytes;
use proptest::prelude::*;
use pulsar::Payload;
use pulsar::proto::{EncryptionKeys, KeyValue, MessageIdData, MessageMetadata};
use test_support::message::{check_envelope, envelope, optional_bytes, value};
use time::{OffsetDateTime, UtcOffset};

use super::*;
use crate::config::Config;

fn config() -> Config {
    Config::new("pulsar://h").unwrap()
}

fn prepared(message: &Message) -> Prepared {
    prepare(&Outgoing::new(Destination::new("orders"), message.clone()), &config()).unwrap()
}

const ID: MessageIdData = MessageIdData {
    ledger_id: 7,
    entry_id: 42,
    partition: Some(3),
    batch_index: None,
    ack_set: Vec::new(),
    batch_size: None,
    first_chunk_message_id: None,
};

/// The message as the client library sends it, including the fields that it adds.
fn metadata(sent: &pulsar::producer::Message) -> MessageMetadata {
    let properties = sent.properties.iter();
    MessageMetadata {
        producer_name: "standalone-0-1".to_owned(),
        sequence_id: 5,
        publish_time: 1_700_000_000_001,
        properties: properties
            .map(|(key, value)| KeyValue { key: key.clone(), value: value.clone() })
            .collect(),
        partition_key: sent.partition_key.clone(),
        partition_key_b64_encoded: sent.partition_key_b64_encoded,
        ordering_key: sent.ordering_key.clone(),
        event_time: sent.event_time,
        ..MessageMetadata::default()
    }
}

fn received(metadata: MessageMetadata, data: &[u8]) -> Message {
    incoming("orders", &ID, Payload { metadata, data: data.to_vec() })
}

fn round_trip(message: &Message) -> Message {
    let sent = prepared(message).message;
    received(metadata(&sent), &sent.payload)
}

fn with_properties(pairs: &[(&str, &str)]) -> Message {
    let properties =
        pairs.iter().map(|(key, value)| KeyValue { key: (*key).into(), value: (*value).into() }).collect();
    received(MessageMetadata { properties, ..MessageMetadata::default() }, b"")
}

fn time() -> impl Strategy<Value = Option<OffsetDateTime>> {
    let nanos = prop_oneof![
        -4_000_000_000_000_000_000_i128..4_000_000_000_000_000_000,
        (0_i128..4_000_000_000_000).prop_map(|millis| millis * 1_000_000),
    ];
    prop::option::of((nanos, -12_i8..12).prop_map(|(nanos, hours)| {
        let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap();
        at.to_offset(UtcOffset::from_hms(hours.max(0), 0, 0).unwrap())
    }))
}

prop_compose! {
    fn message()(
        mut message in envelope(".{0,20}"),
        (ordering_key, is_base64) in (optional_bytes(), any::<bool>()),
        occurred_at in time(),
        headers in prop::collection::btree_map("h-.{0,3}", value(), 0..5),
    ) -> Message {
        message.occurred_at = occurred_at;
        message.headers = headers.into_iter().collect();
        if let Some(key) = ordering_key.filter(|_| message.key.is_some()) {
            message.native.append("ordering_key", HeaderValue::Bytes(key.into()));
            let is_base64 = is_base64 || std::str::from_utf8(message.key.as_ref().unwrap()).is_err();
            message.native.append("partition_key_b64_encoded", HeaderValue::Bool(is_base64));
        }
        message
    }
}

fn sorted(headers: &Headers) -> Vec<(String, HeaderValue)> {
    let mut all: Vec<_> = headers.iter().map(|(name, value)| (name.to_owned(), value.clone())).collect();
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    all
}

proptest! {
    #[test]
    fn round_trip_preserves_the_message(message in message()) {
        let decoded = round_trip(&message);
        check_envelope(&decoded, &message)?;
        let offset = |message: &Message| message.occurred_at.map(OffsetDateTime::offset);
        prop_assert_eq!(offset(&decoded), offset(&message));
        let names = |headers: &Headers| -> Vec<String> {
            sorted(headers).into_iter().map(|(name, _)| name).filter(|name| name.starts_with("h-")).collect()
        };
        prop_assert_eq!(names(&decoded.headers), names(&message.headers));

        // A second hop adds nothing and changes nothing.
        let republished = round_trip(&decoded);
        prop_assert_eq!(sorted(&republished.headers), sorted(&decoded.headers));
        prop_assert_eq!(&republished.native, &decoded.native);
        prop_assert_eq!(&republished.key, &decoded.key);
    }

    #[test]
    fn arbitrary_received_message_can_be_republished(
        keys in (prop::option::of(".{0,8}"), optional_bytes(), any::<bool>(), any::<bool>()),
        numbers in any::<[u64; 3]>(),
        properties in prop::collection::vec(
            ("(messageId|occurredAt|aftercommit-.{0,4}|.{0,4})", ".{0,8}"), 0..5),
        body in prop::collection::vec(any::<u8>(), 0..10),
        batch_index in prop::option::of(any::<i32>()),
    ) {
        let (partition_key, ordering_key, is_base64, null) = keys;
        let metadata = MessageMetadata {
            partition_key,
            ordering_key,
            partition_key_b64_encoded: Some(is_base64),
            null_value: Some(null),
            event_time: Some(numbers[0]),
            sequence_id: numbers[1],
            publish_time: numbers[2],
            properties: properties.into_iter().map(|(key, value)| KeyValue { key, value }).collect(),
            ..MessageMetadata::default()
        };
        let original = incoming("t", &MessageIdData { batch_index, ..ID }, Payload { metadata, data: body });
        let republished = round_trip(&original);
        prop_assert_eq!((&republished.body, &republished.key), (&original.body, &original.key));
        prop_assert_eq!(&republished.id, &original.id);
        prop_assert_eq!(republished.occurred_at, original.occurred_at);
        prop_assert_eq!(republished.native.get("event_time"), original.native.get("event_time"));
    }
}

#[test]
fn header_values_are_encoded_as_readable_text() {
    let sent = |value: HeaderValue| {
        let mut message = Message::new("");
        message.headers.append("h", value);
        round_trip(&message).headers.get("h").unwrap().clone()
    };
    for (value, text) in [
        (HeaderValue::Null, ""),
        (HeaderValue::Bool(true), "true"),
        (HeaderValue::Decimal { scale: 2, value: 1999 }, "19.99"),
        (HeaderValue::Bytes(Bytes::from_static(b"text")), "text"),
        (HeaderValue::Bytes(Bytes::from_static(b"\xff")), r#"{"base64":"/w=="}"#),
        (HeaderValue::List(vec![HeaderValue::U8(1), HeaderValue::Null]), "[1,null]"),
    ] {
        assert_eq!(sent(value), HeaderValue::text(text));
    }
}

#[test]
fn absent_id_is_none_and_empty_id_is_empty() {
    assert_eq!(with_properties(&[]).id, None);
    assert_eq!(with_properties(&[("messageId", "")]).id, Some(Bytes::new()));
    assert_eq!(with_properties(&[("messageId", "   ")]).id, Some(Bytes::from_static(b"   ")));
}

#[test]
fn null_and_empty_keys_and_bodies_stay_distinct() {
    let null = MessageMetadata { null_value: Some(true), ..MessageMetadata::default() };
    assert_eq!(received(null, b"").body, None, "other clients mark a null body with null_value");
    for (key, body) in [(None, None), (None, Some("")), (Some(""), None), (Some(""), Some(""))] {
        let mut message = Message::default();
        (message.key, message.body) = (key.map(Bytes::from), body.map(Bytes::from));
        let decoded = round_trip(&message);
        assert_eq!((decoded.key, decoded.body), (message.key, message.body));
        assert!(decoded.headers.is_empty(), "internal properties are hidden");
    }
    let no_key = MessageMetadata {
        partition_key: Some(String::new()),
        null_partition_key: Some(true),
        ..MessageMetadata::default()
    };
    assert_eq!(received(no_key, b"").key, None);
}

#[test]
fn key_encoding_matches_other_clients() {
    let sent = |key: &'static [u8]| {
        let sent = prepared(&Message::new("").with_key(key)).message;
        (sent.partition_key.unwrap(), sent.partition_key_b64_encoded.unwrap_or(false))
    };
    assert_eq!(sent("schlüssel".as_bytes()), ("schlüssel".to_owned(), false));
    assert_eq!(sent(b"\x00\xff"), ("AP8=".to_owned(), true));
    let base64_key = MessageMetadata {
        partition_key: Some("a2V5".to_owned()),
        partition_key_b64_encoded: Some(true),
        ..MessageMetadata::default()
    };
    let original = received(base64_key.clone(), b"");
    assert_eq!(original.key.as_deref(), Some(&b"key"[..]));
    let copy = metadata(&prepared(&original).message);
    assert_eq!(copy.partition_key, base64_key.partition_key, "a copy should hash to the same partition");
    assert!(copy.partition_key_b64_encoded());
    let ordering = MessageMetadata { ordering_key: Some(b"o".to_vec()), ..MessageMetadata::default() };
    let original = received(ordering, b"");
    assert_eq!(original.key.as_deref(), Some(&b"o"[..]), "the ordering key should be the fallback");
    let copy = prepared(&original).message;
    assert_eq!((copy.partition_key, copy.ordering_key), (None, Some(b"o".to_vec())));
}

#[test]
fn repeated_property_uses_and_republishes_the_last_value() {
    let message = with_properties(&[("eventType", "a"), ("x", "1"), ("eventType", "b")]);
    assert_eq!((message.event_type.as_deref(), message.headers.len()), (Some("b"), 3));
    let republished = round_trip(&message);
    assert_eq!((republished.event_type.as_deref(), republished.headers.len()), (Some("b"), 2));
}

#[test]
fn origin_has_the_topic_and_position() {
    let origin = with_properties(&[]).origin;
    assert_eq!((origin.destination.as_str(), origin.position.as_deref()), ("orders", Some("7:42:3")));
    let id = MessageIdData { partition: None, batch_index: Some(2), ..ID };
    let batched = incoming("t", &id, Payload { metadata: MessageMetadata::default(), data: Vec::new() });
    assert_eq!(batched.origin.position.as_deref(), Some("7:42:-1:2"));
}

#[test]
fn broker_commands_are_exposed_but_not_republished() {
    let metadata = MessageMetadata {
        deliver_at_time: Some(5),
        replicate_to: vec!["eu".into(), "us".into()],
        schema_version: Some(vec![0, 1]),
        ..MessageMetadata::default()
    };
    let message = received(metadata, b"");
    assert_eq!(message.commands.get("deliver_at_time"), Some(&HeaderValue::I64(5)));
    assert_eq!(message.commands.get("replicate_to"), Some(&HeaderValue::text("eu,us")));
    let sent = prepared(&message).message;
    assert!(sent.deliver_at_time.is_none() && sent.replicate_to.is_empty() && sent.schema_version.is_none());
}

#[test]
fn explicit_deliver_at_time_is_validated_and_sent() {
    let mut message = Message::new("");
    message.native.set("deliver_at_time", HeaderValue::I64(5));
    assert_eq!(prepared(&message).message.deliver_at_time, Some(5));
    message.native.set("deliver_at_time", HeaderValue::text("tomorrow"));
    let outgoing = Outgoing::new(Destination::new("orders"), message);
    assert!(prepare(&outgoing, &config()).unwrap_err().to_string().contains("deliver_at_time"));
}

#[test]
fn event_time_maps_to_occurred_at() {
    let at =
        |event_time| received(MessageMetadata { event_time, ..MessageMetadata::default() }, b"").occurred_at;
    assert_eq!(at(Some(86_400_000)), Some(OffsetDateTime::from_unix_timestamp(86_400).unwrap()));
    assert_eq!((at(Some(0)), at(None), at(Some(u64::MAX))), (None, None, None));
    let mut message = Message::new("");
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp(86_400).unwrap());
    let sent = prepared(&message).message;
    assert_eq!((sent.event_time, sent.properties.len()), (Some(86_400_000), 0));
}

#[test]
fn encrypted_messages_and_invalid_or_compressed_chunks_are_unreadable() {
    let chunk = MessageMetadata { num_chunks_from_msg: Some(3), ..MessageMetadata::default() };
    let keys = vec![EncryptionKeys::default()];
    let encrypted = MessageMetadata { encryption_keys: keys, ..MessageMetadata::default() };
    assert!(unreadable(&chunk).is_some_and(|reason| reason.contains("chunk")));
    assert!(unreadable(&encrypted).is_some_and(|reason| reason.contains("encrypted")));
    let valid = MessageMetadata { uuid: Some("p-0".to_owned()), chunk_id: Some(2), ..chunk };
    assert_eq!(unreadable(&valid), None);
    assert!(unreadable(&MessageMetadata { chunk_id: Some(3), ..valid.clone() }).is_some());
    assert!(unreadable(&MessageMetadata { compression: Some(1), ..valid }).is_some());
    let unchunked = MessageMetadata { num_chunks_from_msg: Some(1), ..MessageMetadata::default() };
    assert_eq!(unreadable(&unchunked), None);
}

#[test]
fn invalid_destinations_and_headers_are_rejected() {
    let to = |name: &str, key: &str| {
        prepare(&Outgoing::new(Destination::new(name).with_routing_key(key), Message::new("")), &config())
    };
    assert_eq!(to("orders", "").unwrap().partition, None);
    assert_eq!(to("persistent://t/n/orders", "7").unwrap().partition, Some(7));
    for (name, key) in [
        ("orders", "-1"),
        ("orders", "eu"),
        ("orders", "+7"),
        ("orders", "99999999999"),
        ("or/ders", ""),
        ("non-persistent://t/n/orders", ""),
        ("", ""),
    ] {
        assert!(to(name, key).is_err(), "{name:?} {key:?}");
    }
    let deep = (0..64).fold(HeaderValue::Null, |inner, _| HeaderValue::List(vec![inner]));
    let mut message = Message::new("");
    message.headers.append("deep", deep);
    assert!(prepare(&Outgoing::new(Destination::new("orders"), message), &config()).is_err());
}

#[test]
fn size_estimate_is_at_least_the_wire_size() {
    let mut message = Message::new(vec![0; 1000]).with_key("k".repeat(100)).with_id("i".repeat(255));
    message.headers.append("x".repeat(200), "y".repeat(300));
    let len = prepared(&message).len();
    assert!((1864..2300).contains(&len), "{len}");
}
