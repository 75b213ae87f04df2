use std::collections::BTreeMap;

use aftercommit_core::{Destination, HeaderValue, Headers, Message, Outgoing};
use bytes::Bytes;
use lapin::protocol::basic::gen_properties;
use proptest::prelude::*;
use test_support::message::{check_envelope, envelope, nested, scalar};
use time::OffsetDateTime;

use super::*;

/// Unique names, sorted as lapin sorts them on the wire.
fn table(value: BoxedStrategy<HeaderValue>) -> BoxedStrategy<Headers> {
    prop::collection::btree_map("h-[^\0\n]{0,8}", value, 0..4).prop_map(Headers::from_iter).boxed()
}

prop_compose! {
    fn message()(
        mut message in envelope(".{1,20}"),
        seconds in prop::option::of(0_i64..4_000_000_000),
        headers in table(nested(scalar(), table)),
        (priority, timestamp) in any::<(Option<u8>, Option<u64>)>(),
    ) -> Message {
        message.occurred_at = seconds.map(|s| OffsetDateTime::from_unix_timestamp(s).unwrap());
        message.headers = headers;
        if let Some(priority) = priority {
            message.native.append("priority", HeaderValue::U8(priority));
        }
        if let Some(seconds) = timestamp {
            message.native.append("timestamp", HeaderValue::Timestamp(seconds));
        }
        message
    }
}

fn round_trip(message: &Message) -> (Message, Prepared) {
    let outgoing = Outgoing::new(Destination::new("ex").with_routing_key("rk"), message.clone());
    let prepared = prepare(&outgoing, "nonce").unwrap();
    let (exchange, key) = (prepared.exchange.clone(), prepared.routing_key.clone());
    let mut delivery = lapin::message::Delivery::mock(1, exchange, key, false, prepared.body.to_vec());
    delivery.properties = prepared.properties.clone();
    (incoming(delivery, None), prepared)
}

fn by_name(headers: &Headers) -> BTreeMap<String, String> {
    // As text, because NaN is not equal to itself.
    headers.iter().map(|(name, value)| (name.to_owned(), format!("{value:?}"))).collect()
}

proptest! {
    #[test]
    fn round_trip_preserves_the_message(message in message()) {
        let (decoded, prepared) = round_trip(&message);
        let mut expected = message.clone();
        expected.key = message.key.clone().or_else(|| message.aggregate_id.clone().map(Bytes::from));
        // A missing time may be taken from the timestamp property.
        expected.occurred_at = message.occurred_at.or(decoded.occurred_at);
        check_envelope(&decoded, &expected)?;
        let sent = by_name(&message.headers);
        let kept: BTreeMap<_, _> =
            by_name(&decoded.headers).into_iter().filter(|(name, _)| sent.contains_key(name)).collect();
        prop_assert_eq!(kept, sent);
        prop_assert!(!decoded.headers.iter().any(|(name, _)| name.starts_with("aftercommit-")));
        // A second hop adds nothing.
        let (republished, _) = round_trip(&decoded);
        prop_assert_eq!(by_name(&republished.headers), by_name(&decoded.headers));
        prop_assert_eq!(by_name(&republished.native), by_name(&decoded.native));

        let written = gen_properties(&prepared.properties)(Vec::new().into()).unwrap().into_inner().1;
        prop_assert_eq!(prepared.header_len as u64, 12 + written);
    }
}

#[test]
fn schema_version_is_read_from_text_or_integers_and_keeps_its_type() {
    for value in [
        HeaderValue::text("2"),
        HeaderValue::Bytes("2".into()),
        HeaderValue::I8(2),
        HeaderValue::U8(2),
        HeaderValue::I16(2),
        HeaderValue::U16(2),
        HeaderValue::I32(2),
        HeaderValue::U32(2),
        HeaderValue::I64(2),
    ] {
        let mut message = Message::new("");
        message.headers.append("schemaVersion", value.clone());
        let (decoded, _) = round_trip(&message);
        assert_eq!(decoded.schema_version.as_deref(), Some("2"), "{value:?}");
        assert_eq!(decoded.headers.get("schemaVersion"), Some(&value));
        assert_eq!(round_trip(&decoded).0.headers.get("schemaVersion"), Some(&value));
    }
    for value in
        [HeaderValue::F64(2.0), HeaderValue::Null, HeaderValue::List(vec![]), HeaderValue::Bool(true)]
    {
        let mut message = Message::new("");
        message.headers.append("schemaVersion", value.clone());
        let (decoded, _) = round_trip(&message);
        assert_eq!(decoded.schema_version, None, "other types should not be converted");
        assert_eq!(decoded.headers.get("schemaVersion"), Some(&value));
    }
}

#[test]
fn trace_id_falls_back_to_traceparent() {
    let mut message = Message::new("");
    message.headers.append("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let (decoded, _) = round_trip(&message);
    assert_eq!(decoded.trace_id.as_deref(), Some("0af7651916cd43dd8448eb211c80319c"));
    assert_eq!(round_trip(&decoded).0.headers, decoded.headers, "no second header for the same trace");
    message.headers.append("traceId", "trace-1");
    assert_eq!(round_trip(&message).0.trace_id.as_deref(), Some("trace-1"));
    let mut malformed = Message::new("");
    malformed.headers.append("traceparent", "00-0af7-b7ad6b7169203331-01");
    assert_eq!(round_trip(&malformed).0.trace_id, None);
}

#[test]
fn occurred_at_falls_back_to_the_timestamp_property() {
    let mut message = Message::new("");
    message.native.append("timestamp", HeaderValue::Timestamp(86_400));
    let (decoded, _) = round_trip(&message);
    assert_eq!(decoded.occurred_at.map(OffsetDateTime::unix_timestamp), Some(86_400));
    assert!(round_trip(&decoded).0.headers.get("occurredAt").is_none(), "the property already has it");
    message.headers.append("occurredAt", "1970-01-01T00:00:07Z");
    assert_eq!(round_trip(&message).0.occurred_at.map(OffsetDateTime::unix_timestamp), Some(7));
    let mut out_of_range = Message::new("");
    out_of_range.native.append("timestamp", HeaderValue::Timestamp(u64::MAX));
    assert_eq!(round_trip(&out_of_range).0.occurred_at, None, "an out-of-range timestamp should be ignored");
}

/// The broker would trust a republished `x-death` from any client.
#[test]
fn broker_commands_are_exposed_but_never_published() {
    let names = [
        "x-death",
        "x-first-death-queue",
        "x-last-death-reason",
        "x-delivery-count",
        "x-acquired-count",
        "CC",
        "BCC",
    ];
    let mut delivery = lapin::message::Delivery::mock(1, "".into(), "q".into(), true, vec![]);
    let mut table = lapin::types::FieldTable::default();
    for name in names.iter().chain(&["foreign"]) {
        table.insert((*name).into(), lapin::types::AMQPValue::LongLongInt(7));
    }
    delivery.properties = lapin::BasicProperties::default()
        .with_headers(table)
        .with_expiration("1000".into())
        .with_user_id("mallory".into());
    let message = incoming(delivery, None);
    for name in names.iter().chain(&["expiration", "user_id"]) {
        assert!(message.commands.get(name).is_some(), "{name}");
        assert!(message.headers.get(name).is_none(), "{name}");
    }
    let (decoded, prepared) = round_trip(&message);
    assert!(decoded.commands.is_empty());
    assert_eq!(decoded.headers.get("foreign"), Some(&HeaderValue::I64(7)));
    assert!(prepared.properties.expiration().is_none() && prepared.properties.user_id().is_none());

    for name in names {
        let mut message = Message::new("");
        message.headers.append(name, "other.queue");
        let outgoing = Outgoing::new(Destination::new("ex"), message);
        assert!(matches!(prepare(&outgoing, "nonce"), Err(Unsendable::Command(_))), "{name}");
    }
}

#[test]
fn published_messages_are_always_persistent() {
    let mut message = Message::new("");
    message.native.append("delivery_mode", HeaderValue::U8(1));
    assert_eq!(round_trip(&message).1.properties.delivery_mode(), &Some(2));
}

#[test]
fn non_utf8_id_round_trips_without_the_message_id_property() {
    let message = Message::new("").with_id(&b"\xff\xfe"[..]);
    let (decoded, prepared) = round_trip(&message);
    assert_eq!(prepared.properties.message_id(), &None);
    assert_eq!(decoded.id.as_deref(), Some(&b"\xff\xfe"[..]));
}

#[test]
fn properties_with_nul_round_trip_in_a_header() {
    let mut message = Message::new("").with_id("\0id");
    message.event_type = Some("\0type".into());
    message.correlation_id = Some("\0correlation".into());
    for name in ["content_type", "content_encoding", "reply_to", "app_id", "cluster_id"] {
        message.native.append(name, HeaderValue::ShortText(format!("\0{name}")));
    }
    message.native.append("delivery_mode", HeaderValue::U8(2));
    let (decoded, prepared) = round_trip(&message);
    assert!(gen_properties(&prepared.properties)(Vec::new().into()).is_ok());
    assert_eq!(decoded.id, message.id);
    assert_eq!(decoded.event_type, message.event_type);
    assert_eq!(decoded.correlation_id, message.correlation_id);
    assert_eq!(decoded.native, message.native);
    assert!(decoded.headers.is_empty());
}

#[test]
fn names_with_nul_are_rejected() {
    let mut with_header = Message::new("");
    with_header.headers.append("a\0", "value");
    for outgoing in [
        Outgoing::new(Destination::new("a\0"), Message::new("")),
        Outgoing::new(Destination::new("ex").with_routing_key("a\0"), Message::new("")),
        Outgoing::new(Destination::new("ex"), with_header),
    ] {
        assert!(matches!(prepare(&outgoing, "nonce"), Err(Unsendable::Nul { .. })), "{outgoing:?}");
    }
}

#[test]
fn native_properties_of_the_wrong_type_are_omitted() {
    let mut message = Message::new("");
    message.native.append("timestamp", HeaderValue::I64(1));
    message.native.append("priority", HeaderValue::I64(1_000));
    message.native.append("content_type", HeaderValue::Bytes(Bytes::from_static(b"\xff")));
    let (_, prepared) = round_trip(&message);
    assert_eq!(prepared.properties.timestamp(), &None);
    assert_eq!(prepared.properties.priority(), &None);
    assert_eq!(prepared.properties.content_type(), &None);
}

#[test]
fn headers_beyond_the_nesting_limit_are_rejected() {
    for (depth, sendable) in [(62, true), (63, true), (64, false), (500, false)] {
        for table in [false, true] {
            let mut value = HeaderValue::Null;
            for _ in 0..depth {
                value = match table {
                    true => HeaderValue::Table([("n".to_owned(), value)].into_iter().collect()),
                    false => HeaderValue::List(vec![value]),
                };
            }
            let mut message = Message::new("");
            message.headers.append("deep", value);
            let outgoing = Outgoing::new(Destination::new("ex"), message);
            assert_eq!(prepare(&outgoing, "nonce").is_ok(), sendable, "{depth}");
        }
    }
}
