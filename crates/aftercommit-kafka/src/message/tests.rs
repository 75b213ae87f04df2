use aftercommit_core::{Destination, HeaderValue, Headers, Message, Outgoing};
use bytes::Bytes;
use proptest::prelude::*;
use rdkafka::Timestamp;
use rdkafka::message::{Header, OwnedHeaders, OwnedMessage};
use test_support::message::{check_envelope, envelope, header_list, optional_bytes, value};
use time::OffsetDateTime;

use super::*;

fn outgoing(message: Message) -> Outgoing {
    Outgoing::new(Destination::new("orders"), message)
}

const SENT_AT: i64 = 1_700_000_000_001;

/// Returns the message as a consumer would receive it.
fn round_trip(message: &Message) -> Message {
    let prepared = prepare(&outgoing(message.clone())).unwrap();
    let vec = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| bytes.to_vec());
    let timestamp = Timestamp::CreateTime(SENT_AT);
    let headers = Some(prepared.headers());
    incoming(&OwnedMessage::new(
        vec(&prepared.body),
        vec(&prepared.key),
        prepared.topic,
        timestamp,
        3,
        17,
        headers,
    ))
}

prop_compose! {
    fn message()(
        mut message in envelope(".{0,20}"),
        nanos in prop::option::of(0_i128..4_000_000_000_000_000_000),
        headers in header_list(value()),
    ) -> Message {
        message.occurred_at = nanos.map(|nanos| OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap());
        message.headers = headers;
        message
    }
}

proptest! {
    #[test]
    fn round_trip_preserves_the_message(message in message()) {
        let decoded = round_trip(&message);
        check_envelope(&decoded, &message)?;
        let names = |headers: &Headers| -> Vec<String> {
            headers.iter().map(|(name, _)| name.to_owned()).filter(|name| name.starts_with("h-")).collect()
        };
        prop_assert_eq!(names(&decoded.headers), names(&message.headers), "order and repetitions should be preserved");

        // A second hop adds nothing and changes nothing.
        let republished = round_trip(&decoded);
        prop_assert_eq!(&republished.headers, &decoded.headers);
        prop_assert_eq!(&republished.native, &decoded.native);
    }

    #[test]
    fn arbitrary_record_is_read_byte_for_byte(
        key in optional_bytes(),
        body in optional_bytes(),
        headers in prop::collection::vec(
            (prop_oneof!["messageId", "occurredAt", "traceparent", "content-type", "[^\0]{0,5}"],
            optional_bytes()), 0..6),
        millis in any::<i64>(),
    ) {
        let owned = headers.iter().fold(OwnedHeaders::new(), |owned, (key, value)| {
            owned.insert(Header { key, value: value.as_deref() })
        });
        let record = OwnedMessage::new(
            body.clone(), key.clone(), "orders".to_owned(), Timestamp::CreateTime(millis), 0, 0, Some(owned));
        let (key, body) = (key.map(Bytes::from), body.map(Bytes::from));
        let message = incoming(&record);
        prop_assert_eq!(&message.body, &body);
        prop_assert_eq!(&message.key, &key);
        prop_assert_eq!(message.headers.len(), headers.len());
        for ((name, value), (sent, bytes)) in message.headers.iter().zip(&headers) {
            prop_assert_eq!(name, sent);
            let expected = bytes.clone().map(Bytes::from).map_or(HeaderValue::Null, HeaderValue::Text);
            prop_assert_eq!(value, &expected);
        }
        let republished = prepare(&outgoing(message)).unwrap();
        prop_assert_eq!(&republished.body, &body);
    }
}

fn round_trip_value(value: HeaderValue) -> HeaderValue {
    let mut message = Message::new("");
    message.headers.append("h", value);
    round_trip(&message).headers.get("h").unwrap().clone()
}

#[test]
fn header_values_are_encoded_as_readable_text() {
    let bytes = |bytes: &'static [u8]| HeaderValue::Bytes(Bytes::from_static(bytes));
    for (value, text) in [
        (HeaderValue::F64(-0.1), "-0.1"),
        (HeaderValue::ShortText("short".into()), "short"),
        (HeaderValue::List(vec![HeaderValue::Null, bytes(b"\xff")]), r#"[null,{"base64":"/w=="}]"#),
    ] {
        assert_eq!(round_trip_value(value), HeaderValue::text(text));
    }
    assert_eq!(round_trip_value(HeaderValue::Null), HeaderValue::Null);
    assert_eq!(round_trip_value(bytes(b"\x00\xff")), HeaderValue::Text(Bytes::from_static(b"\x00\xff")));
    assert_eq!(round_trip_value(HeaderValue::text("")), HeaderValue::text(""));
}

fn received(headers: &[(&str, Option<&str>)]) -> Message {
    let owned = headers
        .iter()
        .fold(OwnedHeaders::new(), |owned, (key, value)| owned.insert(Header { key, value: *value }));
    incoming(&OwnedMessage::new(None, None, "t".to_owned(), Timestamp::LogAppendTime(5), 1, 2, Some(owned)))
}

#[test]
fn null_or_absent_id_is_none_and_empty_id_is_empty() {
    assert_eq!(received(&[]).id, None);
    assert_eq!(received(&[("messageId", None)]).id, None);
    assert_eq!(received(&[("messageId", Some(""))]).id, Some(Bytes::new()));
    assert_eq!(received(&[("messageId", Some("   "))]).id, Some(Bytes::from_static(b"   ")));
    let null = received(&[("messageId", None)]);
    assert_eq!(round_trip(&null).headers, null.headers, "a copy should not gain an id");
}

#[test]
fn null_and_empty_keys_and_bodies_stay_distinct() {
    for (key, body) in
        [(None, None), (None, Some("")), (Some(""), None), (Some(""), Some("")), (Some("k"), None)]
    {
        let mut message = Message::default();
        (message.key, message.body) = (key.map(Bytes::from), body.map(Bytes::from));
        let decoded = round_trip(&message);
        assert_eq!((decoded.key, decoded.body), (message.key, message.body));
    }
}

#[test]
fn repeated_headers_are_kept_and_the_last_sets_the_field() {
    let message = received(&[("eventType", Some("a")), ("x", Some("1")), ("eventType", Some("b"))]);
    assert_eq!(message.event_type.as_deref(), Some("b"));
    assert_eq!(round_trip(&message).headers, message.headers);
}

#[test]
fn origin_has_the_topic_partition_and_offset() {
    let message = received(&[]);
    assert_eq!(message.origin.destination, "t");
    assert_eq!(
        (message.origin.routing_key.as_deref(), message.origin.position.as_deref()),
        (None, Some("1/2"))
    );
    assert_eq!(message.occurred_at, None, "the record's timestamp is not the event's time");
}

#[test]
fn traceparent_and_content_type_headers_are_read() {
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let message =
        received(&[("traceparent", Some(trace)), ("content-type", Some("application/cloudevents+json"))]);
    assert_eq!(message.trace_id.as_deref(), Some("0af7651916cd43dd8448eb211c80319c"));
    let content_type = message.native.get("content_type").and_then(HeaderValue::as_str);
    assert_eq!(content_type, Some("application/cloudevents+json"));
    assert_eq!(round_trip(&message).headers, message.headers);
}

#[test]
fn timestamp_typed_occurred_at_header_is_rewritten() {
    let mut message = Message::new("");
    message.headers.append("occurredAt", HeaderValue::Timestamp(86_400));
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp(86_400).unwrap());
    let decoded = round_trip(&message);
    assert_eq!(decoded.occurred_at, message.occurred_at);
    assert_eq!(decoded.headers.len(), 1);
}

#[test]
fn received_timestamp_is_exposed_but_not_republished() {
    let message = received(&[]);
    assert_eq!(message.native.get("timestamp"), Some(&HeaderValue::I64(5)));
    assert_eq!(round_trip(&message).native.get("timestamp"), Some(&HeaderValue::I64(SENT_AT)));
}

#[test]
fn invalid_destinations_and_headers_are_rejected() {
    let to = |name: &str, key: &str| {
        prepare(&Outgoing::new(Destination::new(name).with_routing_key(key), Message::new("")))
    };
    assert_eq!(to("orders", "").unwrap().partition, None);
    assert_eq!(to("orders", "7").unwrap().partition, Some(7));
    for (name, key) in [
        ("orders", "-1"),
        ("orders", "eu"),
        ("orders", "+7"),
        ("orders", "99999999999"),
        ("or/ders", ""),
        ("", ""),
    ] {
        assert!(to(name, key).is_err(), "{name:?} {key:?}");
    }
    let mut nested = HeaderValue::Null;
    for depth in 1..=200 {
        nested = HeaderValue::List(vec![nested]);
        let mut message = Message::new("");
        message.headers.append("deep", nested.clone());
        assert_eq!(prepare(&outgoing(message)).is_ok(), depth < 64, "{depth}");
    }
    let mut message = Message::new("");
    message.headers.append("a\0b", "x");
    assert!(prepare(&outgoing(message)).is_err());
}

/// Headers whose second name is not UTF-8, on which rdkafka panics.
struct NonUtf8Headers;

impl rdkafka::message::Headers for NonUtf8Headers {
    fn count(&self) -> usize {
        3
    }

    fn try_get(&self, index: usize) -> Option<Header<'_, &[u8]>> {
        assert_ne!(index, 1, "a name that is not UTF-8");
        Some(Header { key: "h", value: Some(b"x") })
    }
}

#[test]
fn non_utf8_header_name_is_replaced() {
    let mut fields = Vec::new();
    super::incoming::write_headers(&mut fields, &NonUtf8Headers);
    let headers = super::incoming::read_headers(fields.into());
    let expected =
        [("h", HeaderValue::text("x")), ("\u{fffd}", HeaderValue::Null), ("h", HeaderValue::text("x"))];
    let expected: Vec<_> = expected.iter().map(|(name, value)| (*name, value)).collect();
    assert_eq!(headers.iter().collect::<Vec<_>>(), expected);
}

fn incoming(record: &OwnedMessage) -> Message {
    use rdkafka::Message as _;
    Packed::new(record).into_message(record.topic(), record.partition(), record.offset())
}
