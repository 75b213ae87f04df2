use proptest::prelude::*;

use super::*;

const DEBEZIUM: &str = include_str!("debezium.avsc");
const LIST: &str = r#"{"type":"record","name":"List","fields":[{"name":"next","type":["null","List"]}]}"#;

fn decode(schema: &str, payload: &[u8]) -> Result<String> {
    to_json(&Schema::parse(&[schema]).unwrap(), payload).map(|json| String::from_utf8(json).unwrap())
}

fn reason(schema: &str, payload: &[u8]) -> String {
    decode(schema, payload).unwrap_err().reason
}

fn long(value: i64) -> Vec<u8> {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    let mut bytes = Vec::new();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

fn bytes(value: &[u8]) -> Vec<u8> {
    [&long(value.len() as i64), value].concat()
}

fn decimal(scale: u64) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{},"scale":{scale}}}"#, scale + 40)
}

#[test]
fn each_type_has_its_documented_form() {
    let uuid: Vec<u8> = (0..16).collect();
    let big_decimal = r#"{"type":"bytes","logicalType":"big-decimal"}"#;
    for (schema, payload, json) in [
        (r#""null""#, vec![], "null"),
        (r#""boolean""#, vec![1], "true"),
        (r#""int""#, vec![0x7f], "-64"),
        (r#""long""#, vec![0x80, 0x01], "64"),
        (r#""long""#, long(i64::MIN), "-9223372036854775808"),
        (r#""long""#, long(i64::MAX), "9223372036854775807"),
        (r#""float""#, 0.1_f32.to_le_bytes().into(), "0.1"),
        (r#""float""#, f32::NAN.to_le_bytes().into(), r#""NaN""#),
        (r#""float""#, f32::INFINITY.to_le_bytes().into(), r#""Infinity""#),
        (r#""double""#, f64::NEG_INFINITY.to_le_bytes().into(), r#""-Infinity""#),
        (r#""double""#, (0.1_f64 + 0.2).to_le_bytes().into(), "0.30000000000000004"),
        (r#""string""#, bytes("é\"\n".as_bytes()), r#""é\"\n""#),
        (r#""bytes""#, bytes(&[0xfb, 0xff]), r#""+/8=""#),
        (r#"{"type":"fixed","name":"F","size":1}"#, vec![1], r#""AQ==""#),
        (r#"{"type":"enum","name":"E","symbols":["A","B"]}"#, vec![2], r#""B""#),
        (r#"["null","int","string"]"#, vec![4, 2, b'a'], r#""a""#),
        (r#"{"type":"array","items":"int"}"#, vec![0], "[]"),
        // The second block has a negative count, followed by its size.
        (r#"{"type":"array","items":"int"}"#, vec![2, 2, 3, 4, 4, 6, 0], "[1,2,3]"),
        (r#"{"type":"map","values":"int"}"#, vec![4, 2, b'"', 2, 0, 4, 0], r#"{"\"":1,"":2}"#),
        (r#"{"type":"record","name":"R","fields":[]}"#, vec![], "{}"),
        (r#"{"type":"int","logicalType":"date"}"#, long(-1), "-1"),
        (r#"{"type":"long","logicalType":"timestamp-micros"}"#, long(1 << 53 | 1), "9007199254740993"),
        (r#"{"type":"string","logicalType":"uuid"}"#, bytes(b"as written"), r#""as written""#),
        (
            r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#,
            uuid,
            r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#,
        ),
        (big_decimal, bytes(&[2, 123, 4]), "1.23"),
        (big_decimal, bytes(&[2, 123, 3]), "123e2"),
    ] {
        assert_eq!(decode(schema, &payload).unwrap(), json, "{schema}");
    }
}

#[test]
fn decimals_keep_every_digit_and_their_scale() {
    for (unscaled, scale, json) in [
        (123_456_780_i128, 2, "1234567.80"),
        (-5, 3, "-0.005"),
        (-50, 2, "-0.50"),
        (0, 2, "0.00"),
        (0, 0, "0"),
        (-128, 0, "-128"),
        (i128::MAX, 10, "17014118346046923173168730371.5884105727"),
    ] {
        assert_eq!(decode(&decimal(scale), &bytes(&unscaled.to_be_bytes())).unwrap(), json);
    }
}

#[test]
fn reused_fixed_decimal_stays_a_decimal() {
    let schema = r#"{"type":"record","name":"R","namespace":"n","fields":[
        {"name":"a","type":{"type":"fixed","name":"Money","size":2,"logicalType":"decimal","precision":4,"scale":2}},
        {"name":"b","type":"Money"}]}"#;
    assert_eq!(decode(schema, &[0, 150, 0xff, 0xff]).unwrap(), r#"{"a":1.50,"b":-0.01}"#);
}

fn debezium_event() -> Vec<u8> {
    let row =
        [long(7), vec![2], bytes(&[0x04, 0xce]), vec![0, 2], long(1), bytes(&[15]), long(19_816), long(-1)];
    [vec![0, 2], row.concat(), vec![0], bytes(b"last"), vec![2], long(99), vec![0], bytes(b"r")].concat()
}

#[test]
fn debezium_envelope_is_decoded() {
    let json = concat!(
        r#"{"before":null,"after":{"id":7,"size":null,"price":12.30,"weight":null,"#,
        r#""volume":{"scale":1,"value":"Dw=="},"released":19816,"updated":-1},"#,
        r#""source":{"snapshot":"last","lsn":99},"transaction":null,"op":"r"}"#
    );
    assert_eq!(decode(DEBEZIUM, &debezium_event()).unwrap(), json);
}

#[test]
fn default_of_the_wrong_type_is_ignored() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"default","type":"int","default":null}]}"#;
    assert_eq!(decode(schema, &[2]).unwrap(), r#"{"default":1}"#);
}

#[test]
fn truncated_and_trailing_bytes_are_errors() {
    let event = debezium_event();
    for length in 0..event.len() {
        assert_eq!(reason(DEBEZIUM, &event[..length]), "it is truncated", "{length}");
    }
    assert_eq!(reason(DEBEZIUM, &[&event[..], &[0]].concat()), "it has trailing bytes (1)");
    assert_eq!(
        decode(DEBEZIUM, &event[..5]).unwrap_err().with_schema(3).to_string(),
        "cannot decode the Avro value with schema 3 at /after/price: it is truncated; check the producer's serializer"
    );
}

#[test]
fn invalid_primitives_are_errors() {
    for (schema, payload, expected) in [
        (r#""boolean""#, vec![2], "a boolean is neither 0 nor 1"),
        (r#""int""#, long(1 << 31), "an int has more than 32 bits"),
        (r#""long""#, [vec![0xff; 9], vec![2]].concat(), "an integer has more than 64 bits"),
        (r#""string""#, bytes(&[0xff]), "a string is not UTF-8"),
        (r#""string""#, long(-1), "a length is out of range"),
        (r#""bytes""#, long(i64::from(i32::MAX)), "it is truncated"),
        (r#"["null","int"]"#, long(2), "the union has no index 2"),
        (r#"{"type":"enum","name":"E","symbols":["A"]}"#, long(-1), "the enum has no index -1"),
        (&decimal(2), bytes(&[]), "a decimal has 0 bytes, not 1 to 1024"),
        (&decimal(2), bytes(&[1; 1025]), "a decimal has 1025 bytes, not 1 to 1024"),
    ] {
        assert_eq!(reason(schema, &payload), expected);
    }
}

#[test]
fn nesting_is_limited_to_what_serde_json_parses() {
    let list = |levels: usize| [vec![2; levels - 1], vec![0]].concat();
    serde_json::from_str::<serde_json::Value>(&decode(LIST, &list(127)).unwrap()).unwrap();
    let endless = r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#;
    for (schema, payload) in [(LIST, list(128)), (LIST, list(1_000_000)), (endless, vec![])] {
        let error = decode(schema, &payload).unwrap_err();
        assert_eq!(error.reason, "it is nested more than 127 levels deep");
        assert_eq!(error.fields.len(), MAX_REPORTED_FIELDS + 1);
    }
}

#[test]
fn deeply_nested_schema_does_not_overflow_the_stack() {
    let arrays = |n: usize| format!(r#"{}"int"{}"#, r#"{"type":"array","items":"#.repeat(n), "}".repeat(n));
    assert_eq!(decode(&arrays(127), &[0]).unwrap(), "[]");
    assert!(Schema::parse(&[arrays(100_000)]).is_err());
}

#[test]
fn small_value_cannot_produce_large_json() {
    // Each level has two fields of the previous one, so no input at all describes 2^30 records.
    let doubling = (1..=30).fold(r#"{"type":"record","name":"R0","fields":[]}"#.to_owned(), |inner, n| {
        let fields = format!(r#"[{{"name":"a","type":{inner}}},{{"name":"b","type":"R{}"}}]"#, n - 1);
        format!(r#"{{"type":"record","name":"R{n}","fields":{fields}}}"#)
    });
    let nulls = r#"{"type":"array","items":"null"}"#;
    for (schema, payload) in [
        (nulls, long(i64::MAX)),
        (nulls, [long(i64::MIN), long(0)].concat()),
        (&decimal(4_000_000_000), bytes(&[1])),
        (&doubling, vec![]),
    ] {
        assert_eq!(reason(schema, &payload), "its JSON is larger than the limit of 1048576 bytes");
    }
}

#[test]
fn size_limit_grows_with_the_value_up_to_64_mib() {
    assert_eq!(decode(r#""string""#, &bytes(&vec![b'a'; 2 << 20])).unwrap().len(), (2 << 20) + 2);
    let mut output = Output::for_input(usize::MAX);
    output.raw(&"a".repeat(64 << 20)).unwrap();
    output.raw("a").unwrap_err();
}

proptest! {
    #[test]
    fn corrupted_value_gives_valid_json_or_an_error(changes: Vec<(prop::sample::Index, u8)>) {
        let mut event = debezium_event();
        for (index, byte) in changes.iter().take(2) {
            *index.get_mut(&mut event) = *byte;
        }
        if let Ok(json) = decode(DEBEZIUM, &event) {
            serde_json::from_str::<serde_json::Value>(&json).unwrap();
        }
    }
}
