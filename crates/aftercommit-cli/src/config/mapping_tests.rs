//! How the keys of a config file read messages.

use std::io::Write as _;

use aftercommit::core::driver::identity::{Field, Resolved};
use aftercommit::core::{HeaderValue, MessageId};
use aftercommit::{IdPolicy, IdSource, Message};
use aftercommit_mapping::{Decoder, Mapped, Value};
use aftercommit_statements::Mapping;
use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;

use crate::config::Config;

/// `parameter` is the definition of the only parameter, such as `text = "/x"`.
fn mapping(keys: &str, parameter: &str) -> Mapping {
    let file = format!(
        "consumer = 'c'\nsource = 's'\n{keys}\n[on.'*']\nsql = 'SELECT :x'\nparams.x = {{ {parameter} }}"
    );
    Config::parse("f", file.as_bytes(), None).unwrap().mapping
}

fn value(message: &Message, parameter: &str) -> Result<Value, String> {
    Ok(mapping("", parameter).read(message).values?.remove(0))
}

fn field(json: &str, parameter_type: &str) -> Result<Value, String> {
    value(&Message::new(format!("\u{feff}{{\"x\": {json}}}")), &format!("{parameter_type} = '/x'"))
}

fn text(text: &str) -> Value {
    Value::Text(Some(text.to_owned()))
}

fn gzip(plain: &[u8]) -> Message {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    Message::new(encoder.finish().unwrap())
}

#[test]
fn numbers_keep_every_digit() {
    for (json, integer) in
        [("9007199254740993", 9_007_199_254_740_993), ("\"-9223372036854775808\"", i64::MIN), ("2.0", 2)]
    {
        assert_eq!(field(json, "integer"), Ok(Value::Integer(Some(integer))));
    }
    for decimal in ["0.10", "18446744073709551615", "12345678901234567890.123456789", "1e400"] {
        assert_eq!(field(decimal, "decimal"), Ok(text(decimal)));
        assert_eq!(field(&format!("[{decimal}]"), "json"), Ok(text(&format!("[{decimal}]"))));
    }
}

#[test]
fn value_of_the_wrong_type_is_named() {
    for (json, name, expected) in [
        ("1.5", "integer", "a signed 64-bit integer"),
        ("9223372036854775808", "integer", "a signed 64-bit integer"),
        ("\"three\"", "integer", "a signed 64-bit integer"),
        ("\"\"", "integer", "a signed 64-bit integer"),
        ("\"NaN\"", "decimal", "a number"),
        ("\"1,5\"", "decimal", "a number"),
        ("1", "boolean", "true or false"),
        ("{}", "text", "text (UTF-8 without NUL)"),
        (r#""a\u0000""#, "text", "text (UTF-8 without NUL)"),
    ] {
        assert_eq!(field(json, name), Err(format!("the field /x is not {expected}: {json}")));
    }
    assert_eq!(field("null", "integer").unwrap_err(), "the field /x is missing or null");
    assert!(field("", "text").unwrap_err().starts_with("cannot read the field /x: the body is not JSON"));
}

#[test]
fn other_sources_need_no_json_body() {
    let mut message = Message::new(&b"\xff\0"[..]).with_id("m-1").with_key("k").with_type("t");
    message.headers.append("price", HeaderValue::Decimal { scale: 3, value: 50 });
    message.headers.append("count", HeaderValue::U8(7));
    message.headers.append("meta:json", r#"{"a": "b"}"#);
    (message.origin.destination, message.origin.routing_key) = ("events".to_owned(), Some("o.c".to_owned()));
    let read = |kind, source| value(&message, &format!("{kind} = '{source}', optional = true")).unwrap();
    assert_eq!(read("bytes", "body"), Value::Bytes(Some(vec![0xff, 0])));
    assert_eq!(
        ["id", "key", "type", "topic", "routing_key", "header:meta:json:/a"]
            .map(|source| read("text", source)),
        ["m-1", "k", "t", "events", "o.c", "b"].map(text)
    );
    assert_eq!(read("decimal", "header:price"), text("0.050"));
    assert_eq!(read("integer", "header:count"), Value::Integer(Some(7)));
    assert_eq!(read("integer", "header:other"), Value::Integer(None));
}

#[test]
fn schema_version_is_1_unless_the_message_has_one() {
    let read = |message| value(&message, "integer = 'schema_version'").unwrap();
    assert_eq!(read(Message::default()), Value::Integer(Some(1)));
    assert_eq!(read(Message::default().with_schema_version(2)), Value::Integer(Some(2)));
}

#[test]
fn key_is_read_as_json_with_or_without_framing() {
    let read = |key: &'static [u8], parameter| value(&Message::default().with_key(key), parameter);
    for key in [&b"{\"id\": 7}"[..], b"\0\0\0\0\x01{\"id\": 7}"] {
        assert_eq!(read(key, "integer = 'key:/id'"), Ok(Value::Integer(Some(7))));
        assert_eq!(read(key, "bytes = 'key'"), Ok(Value::Bytes(Some(key.to_vec()))));
    }
    assert_eq!(read(b"\0\0\0\0\x01\"a\"", "text = 'key'"), Ok(text("a")));
    // The big-endian long 20,001,331.
    assert!(read(b"\0\0\0\0\x01123", "integer = 'key'").is_err());
    assert!(read(b"\0\0\0\0\x01\x0e", "integer = 'key:/id'").unwrap_err().contains("set `schema_registry`"));
}

#[test]
fn epoch_times_and_connect_types_are_decoded_exactly() {
    for (json, name, expected) in [
        ("1700001201", "epoch_seconds", "2023-11-14T22:33:21Z"),
        ("1700001201.25", "epoch_seconds", "2023-11-14T22:33:21.25Z"),
        ("\"1700001201123\"", "epoch_millis", "2023-11-14T22:33:21.123Z"),
        ("-1", "epoch_micros", "1969-12-31T23:59:59.999999Z"),
        ("-0.5", "epoch_seconds", "1969-12-31T23:59:59.5Z"),
        ("1700001201000000001", "epoch_nanos", "2023-11-14T22:33:21.000000001Z"),
        ("\"2026-04-03T01:00:00.5+02:00\"", "rfc3339", "2026-04-02T23:00:00.5Z"),
        ("\"2026-04-03T01:00:00+0200\"", "rfc3339", "2026-04-02T23:00:00Z"),
        ("\"2026-04-03 01:00:00.5+02\"", "rfc3339", "2026-04-02T23:00:00.5Z"),
        ("\"2026-04-03 01:00:00 -0330\"", "rfc3339", "2026-04-03T04:30:00Z"),
        ("20546", "epoch_days", "2026-04-03"),
        ("-1", "epoch_days", "1969-12-31"),
        ("3723004", "time_millis", "01:02:03.004"),
        ("86400000000", "time_micros", "24:00:00"),
        ("\"B1vNFQ==\"", "scale = 2, connect_decimal", "1234567.89"),
        ("\"+w==\"", "scale = 2, connect_decimal", "-0.05"),
        ("\"AIA=\"", "scale = -2, connect_decimal", "12800"),
        (r#"{"scale": 3, "value": "MDk="}"#, "connect_decimal", "12.345"),
        ("1.10", "scale = 2, connect_decimal", "1.10"),
    ] {
        assert_eq!(field(json, name), Ok(text(expected)), "{name} {json}");
    }
    assert_eq!(field("\"AP8=\"", "base64"), Ok(Value::Bytes(Some(vec![0, 255]))));
    for (json, name) in [
        ("1700001201123", "epoch_seconds"),
        ("\"\"", "epoch_seconds"),
        ("1e9", "epoch_seconds"),
        ("\"2026-04-03T01:00:00\"", "rfc3339"),
        ("\"2026-04-03\"", "rfc3339"),
        ("\"2026-04-03T01:00:00+020\"", "rfc3339"),
        ("\"2026-04-03T01:00:00+2é\"", "rfc3339"),
        ("\"2026-04-03\"", "epoch_days"),
        ("1700001201", "epoch_days"),
        ("-1", "time_millis"),
        ("\"12.50\"", "scale = 2, connect_decimal"),
        ("\"MDk=\"", "connect_decimal"),
        (r#"{"scale": 2000000000, "value": "MDk="}"#, "connect_decimal"),
    ] {
        assert!(field(json, name).unwrap_err().starts_with("the field /x is not a"), "{name} {json}");
    }
}

#[test]
fn gzip_is_decompressed_up_to_the_limit() {
    let (message, limited) =
        (gzip(br#"{"x": 1234}"#), |max| mapping(&format!("max_decompressed_size = {max}"), "text = '/x'"));
    assert_eq!(limited(11).read(&message).values, Ok(vec![text("1234")]));
    assert!(
        limited(10)
            .read(&message)
            .values
            .unwrap_err()
            .contains("exceeds 10 bytes; raise max_decompressed_size")
    );
    assert_eq!(
        value(&message, "bytes = 'body'"),
        Ok(Value::Bytes(message.body.as_deref().map(<[u8]>::to_vec)))
    );
    let truncated = Message::new(message.body.unwrap().slice(..15));
    assert!(value(&truncated, "text = '/x', optional = true").unwrap_err().contains("not valid gzip"));
}

#[test]
fn position_id_is_derived_for_a_parameter_or_key_that_uses_it() {
    let mut message = Message::new("{}");
    message.origin.position = Some("3/17".into());
    let Ok(Resolved::Own(id)) = IdPolicy::position().resolve(&message) else { panic!("no id") };
    assert_eq!(mapping("id = 'position'", "text = 'id'").read(&message).values, Ok(vec![text(id.as_str())]));
    let key = mapping("id = 'position'\nkey = 'id'", "text = 'body'").read(&message).key;
    assert_eq!(key.as_deref(), Some(id.as_str().as_bytes()));
    assert_eq!(mapping("id = 'position'", "text = 'body'").read(&message).id, Ok(None));
}

#[test]
fn type_is_the_same_in_the_id_the_key_and_the_values() {
    let mapping = mapping("type = 'header:kind'\nid = ['type', '/n']\nkey = ['type', '/n']", "text = 'type'");
    let mut message = Message::new(r#"{"n": 7}"#).with_type("own");
    message.headers.append("kind", "paid");
    let Mapped { event_type, id, key, values, .. } = mapping.read(&message);
    assert_eq!((event_type.as_deref(), id.unwrap().unwrap().as_str()), (Some("paid"), "paid:7"));
    assert_eq!((key.as_deref(), values), (Some(&b"paid:7"[..]), Ok(vec![text("paid")])));
}

#[test]
fn message_without_its_ordering_key_is_refused() {
    let values =
        mapping("key = '/after/id'", "text = 'body'").read(&Message::new(r#"{"after": null}"#)).values;
    assert_eq!(values.unwrap_err(), "no ordering key: the field /after/id is missing or null");
}

#[test]
fn tombstone_has_no_type_unless_the_file_names_one() {
    for message in [
        Message::default(),
        Message::new(""),
        Message::new("null"),
        Message::new(r#"{"schema":null,"payload":null}"#),
    ] {
        let read = |keys| mapping(keys, "text = 'type', optional = true").read(&message).values.unwrap();
        assert_eq!(read("type = '/op'"), [Value::Text(None)]);
        assert_eq!(read("type = '/op'\ntombstone = 'gone'"), [text("gone")]);
    }
}

#[test]
fn former_id_uses_the_native_type_unless_that_has_a_route() {
    let former = mapping("type = '/op'\nid = ['type', '/n']\n[on.created]\nsql = []", "text = 'id'")
        .former_ids()
        .unwrap();
    let id = |own| former.resolve(&Message::new(r#"{"op": "paid", "n": 7}"#).with_type(own)).ok();
    assert_eq!(id("Paid"), Some(Resolved::Own(MessageId::new("Paid:7").unwrap())));
    assert_eq!(id("created"), None);
    assert!(mapping("id = ['type', '/n']", "text = 'id'").former_ids().is_none());
}

#[test]
fn former_id_is_the_id_that_its_rule_gave() {
    let mut message = Message::new(r#"{"op": "paid", "order": "{\"n\": 7}", "new": 1}"#).with_id("own");
    message.headers.append("h", "x");
    for rule in ["'native'", "'/order/n'", "['type', '/order/n', 'header:h']"] {
        let before = mapping(&format!("type = '/op'\nid = {rule}"), "text = 'id'");
        let after = mapping(&format!("type = '/op'\nid = '/new'\nformer_id = {rule}"), "text = 'id'");
        let expected = Resolved::Own(before.read(&message).id.unwrap().unwrap());
        assert_eq!(after.former_ids().unwrap().resolve(&message).unwrap(), expected, "{rule}");
    }
}

proptest! {
    #[test]
    fn ids_match_the_library_format(text in "[a:\\\\ é]{0,4}", number: i64, key: Vec<u8>, header: Vec<u8>) {
        let mut message = Message::new(serde_json::json!({ "s": text, "n": number }).to_string()).with_key(key).with_type("t:");
        message.headers.append("h", HeaderValue::Bytes(header.into()));
        let json = |pointer: &str| Field::Json(pointer.to_owned());
        for (id, fields) in [
            ("'/s'", vec![json("/s")]),
            ("'key'", vec![Field::Key]),
            ("['type', '/s', '/n', 'header:h']", vec![Field::EventType, json("/s"), json("/n"), Field::Header("h".to_owned())]),
        ] {
            let mapped = mapping(&format!("id = {id}"), "text = 'type'").read(&message).id.ok().flatten().map(Resolved::Own);
            prop_assert_eq!(mapped, IdPolicy::new(IdSource::Fields(fields)).resolve(&message).ok());
        }
    }
}

/// Reads `x` from Kafka Connect's wrapper, as a body and as a key. An empty logical type is a plain string.
fn with_schema(logical: &str, json: &str, parameter: &str) -> Result<Value, String> {
    let x = format!(r#"{{"field":"x","type":"string","name":"{logical}","parameters":{{"scale":"4"}}}}"#);
    let wrapped = format!(r#"{{"schema":{{"type":"struct","fields":[{x}]}},"payload":{{"x":{json}}}}}"#);
    let mut message = Message::new(format!(r#"{{"data":{wrapped}}}"#));
    message.key = Some(wrapped.clone().into());
    let read = value(&Message::new(wrapped), &format!("{parameter} = '/payload/x'"));
    for source in ["key:/payload/x", "/data/payload/x"] {
        assert_eq!(value(&message, &format!("{parameter} = '{source}'")).as_ref().ok(), read.as_ref().ok());
    }
    read
}

#[test]
fn schema_overrides_the_stated_scale_and_unit() {
    let (decimal, at) = ("org.apache.kafka.connect.data.Decimal", "2026-01-01T10:00:00Z");
    for (logical, json, parameter, expected) in [
        (decimal, r#""Awzc""#, "scale = 2, connect_decimal", "19.9900"),
        (decimal, r#""1234""#, "decimal", "-265.8824"),
        ("", r#""1234""#, "scale = 2, connect_decimal", "1234"),
        ("io.debezium.time.Timestamp", "1767261600000", "epoch_micros", at),
        ("io.debezium.time.Timestamp", "1767261600000", "guessed = true, epoch_micros", at),
        ("io.debezium.time.MicroTimestamp", "1767261600000000", "rfc3339", at),
        ("io.debezium.time.ZonedTimestamp", r#""2026-01-01T11:00:00+01:00""#, "epoch_millis", at),
        ("io.debezium.time.Time", "37800000", "time_micros", "10:30:00"),
        ("io.debezium.time.NanoTime", "1000", "time_millis", "00:00:00.000001"),
        ("io.debezium.time.IsoDate", r#""2026-01-01Z""#, "epoch_days", "2026-01-01"),
        // These schemas specify no unit.
        ("", r#""1767261600""#, "epoch_seconds", at),
        (decimal, "1767261600.0000", "epoch_seconds", at),
    ] {
        assert_eq!(with_schema(logical, json, parameter), Ok(text(expected)), "{logical} as {parameter}");
    }
}

#[test]
fn schema_of_another_kind_of_value_fails_the_message() {
    for (logical, parameter) in [
        ("Date", "epoch_millis"),
        ("Timestamp", "epoch_days"),
        ("Date", "time_millis"),
        ("Time", "connect_decimal"),
    ] {
        let error = with_schema(&format!("io.debezium.time.{logical}"), "20454", parameter).unwrap_err();
        assert!(error.contains(&format!("time.{logical} in the message's schema")), "{error}");
    }
}

#[cfg(feature = "avro")]
#[tokio::test]
async fn avro_schema_overrides_the_stated_unit() {
    use std::io::{BufRead as _, BufReader};

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut decoder = Decoder::new(1024);
    decoder.set_registry(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    std::thread::spawn(move || {
        let schema = r#"{"type":"record","name":"R","fields":[{"name":"x","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
        let (mut stream, body) = (listener.accept().unwrap().0, serde_json::json!({ "schema": schema }));
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        write!(stream, "HTTP/1.0 200 OK\r\ncontent-type: application/json\r\n\r\n{body}").unwrap();
    });
    let one = &[0, 0, 0, 0, 1, 2][..];
    decoder.load(vec![one]).await.unwrap();
    let mut message = gzip(one);
    message.key = Some(one.into());
    for parameter in ["epoch_micros = '/x'", "epoch_seconds = 'key:/x'"] {
        let mapping = Mapping { decoder: decoder.clone(), ..mapping("", parameter) };
        assert_eq!(mapping.read(&message).values, Ok(vec![text("1970-01-01T00:00:00.001Z")]));
    }
}
