//! Each line of a table is `schema | types | column | JSON | result`. A result that starts with `!` is part of an error.

use aftercommit_mapping::schema::Schemas;
use serde_json::{Value, json};

use super::*;

fn schema(name: &str) -> Value {
    match (name.strip_suffix("[]"), name.split_once('.')) {
        (Some(item), _) => json!({ "type": "array", "items": schema(item) }),
        (_, Some(("connect", name))) => {
            json!({ "name": format!("org.apache.kafka.connect.data.{name}"), "parameters": { "scale": "4" } })
        }
        (_, Some(("string", name))) => json!({ "type": "string", "name": name }),
        (_, Some(_)) => json!({ "name": format!("io.debezium.{name}"), "parameters": { "length": "12" } }),
        _ => json!({ "type": name }),
    }
}

fn field(schema_name: &str, json: &str) -> Field {
    let schema = Schemas::default().get(&schema(schema_name).to_string()).filter(|_| !schema_name.is_empty());
    Field { name: "x".into(), json: json.into(), schema, is_from_mysql: None }
}

fn check_with(database: DatabaseKind, placeholder: &str, table: &str) {
    let failures = Vec::from_iter(table.trim().lines().filter_map(|line| {
        let [schema, stated, column, json, expected] = Vec::from_iter(line.split('|').map(str::trim))[..]
        else {
            panic!("{line}")
        };
        let mut mirror = Mirror { placeholder: placeholder.to_owned(), ..Mirror::new("t".to_owned()) };
        mirror
            .types
            .extend((!stated.is_empty()).then(|| ("x".to_owned(), crate::parse_type(stated).unwrap())));
        let result = decode(&field(schema, json), &Column::new(database, "x", column), database, &mirror);
        let is_expected = match &result {
            Ok(Some(Datum::Text(text))) => text == expected,
            Ok(Some(datum)) => format!("{datum:?}") == expected,
            Ok(None) => expected == "unchanged",
            Err(error) => expected.strip_prefix('!').is_some_and(|part| error.contains(part)),
        };
        (!is_expected).then(|| format!("{line}: {result:?}"))
    }));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn check(table: &str) {
    check_with(DatabaseKind::Postgres, crate::DEFAULT_PLACEHOLDER, table);
}

#[test]
fn numbers_follow_their_schema_and_keep_every_digit() {
    check(
        r#"
        connect.Decimal | connect_decimal(2) | numeric(12,2) | "Awzc" | Number("19.9900")
        connect.Decimal | | numeric | 12345678901234567890.1234 | Number("12345678901234567890.1234")
        connect.Decimal | | numeric | -1.5E-7 | Number("-0.00000015")
        connect.Decimal | | numeric | 1e999999 | !its schema
        connect.Decimal[] | | numeric[] | ["/w==",null] | Array([Number("-0.0001"), Null])
        data.VariableScaleDecimal | | numeric | {"scale":1,"value":"AJY="} | Number("15.0")
        string | connect_decimal(2) | numeric(12,2) | "1234" | Number("1234")
        string | | numeric | "NAN" | Double(NaN)
        string | | numeric | "NEGATIVE_INFINITY" | Double(-inf)
        string | | text | "NAN" | NAN
        double | | numeric | "Infinity" | Double(inf)
        float | | real | 0.1 | Float(0.1)
        int64 | epoch_millis | bigint | 9223372036854775807 | Number("9223372036854775807")
        time.Year | | integer | 2026 | Number("2026")"#,
    );
}

#[test]
fn times_are_read_in_every_precision_mode() {
    check(
        r#"
        connect.Date | | date | -735160 | Date(-735160)
        time.IsoDate | | date | "-0043-03-15Z" | Date(-735160)
        time.IsoDate | | date | "2026-02-30Z" | !its schema
        time.StructuredDate | | date | {"year":10000,"month":1,"day":1} | Date(2932897)
        time.Time | time_micros | time | 1 | Time(1000000)
        time.MicroTime | | time | -1 | Time(-1000)
        time.NanoTime | | time | 1 | Time(1)
        time.IsoTime | | time | "00:01:00.5Z" | Time(60500000000)
        time.StructuredTime | | time | {"hour":24,"minute":0,"second":0,"nanos":0} | Time(86400000000000)
        time.StructuredZonedTime | | time with time zone | {"hour":1,"minute":2,"second":3,"nanos":4000,"offsetSeconds":-1800} | 01:02:03.000004000-00:30:00
        connect.Timestamp | | timestamp | -1 | Timestamp(-1000000)
        time.NanoTimestamp | | timestamp | 1 | Timestamp(1)
        time.IsoTimestamp | | timestamp | "1969-12-31T23:59:59.5Z" | Timestamp(-500000000)
        time.ZonedTimestamp | | timestamp | "1970-01-01T01:00:01+01:00" | Instant(1000000000)
        time.ZonedTimestamp | | timestamp | "+10000-01-01T00:00:00Z" | Instant(253402300800000000000)
        time.StructuredZonedTimestamp | | timestamp | {"year":1970,"month":1,"day":1,"hour":1,"minute":0,"second":0,"nanos":5,"offsetSeconds":3600} | Instant(5)
        time.MicroDuration | | interval | -5 | Duration(-5)
        time.NanoDuration | | interval | 5000 | Duration(5)
        time.Interval | | interval | "P0Y1M0DT0H0M0S" | P0Y1M0DT0H0M0S
        time.Interval | | interval | "P0Y0M0DT0H1M0.299999999S" | P0Y0M0DT0H1M0.300000000S
        | | interval | "P0Y0M0DT0H0M-5.123456999S" | P0Y0M0DT0H0M-5.123457000S
        time.StructuredDuration | | interval | {"years":0,"months":1,"days":2,"hours":-3,"minutes":-1,"seconds":0,"nanos":-1000} | P0Y1M2DT-3H-60.000001000S"#,
    );
}

#[test]
fn infinity_is_read_in_every_precision_mode() {
    check(
        r#"
        time.Date | | date | -2147472692 | Infinity { is_negative: false }
        time.Date | | date | -625821272 | Infinity { is_negative: true }
        time.IsoDate | | date | "+292278994-08-16Z" | Infinity { is_negative: false }
        time.IsoDate | | date | "-5877611-06-22Z" | Infinity { is_negative: true }
        time.Timestamp | | timestamp | -9223372036832400 | Infinity { is_negative: true }
        time.NanoTimestamp | | timestamp | 9223372036854775807 | Infinity { is_negative: false }
        time.IsoTimestamp | | timestamp | "+294247-01-10T04:00:25.2Z" | Infinity { is_negative: false }
        time.ZonedTimestamp | | timestamp | "-infinity" | Infinity { is_negative: true }
        time.StructuredDate | | date | {"specialValue":"NEGATIVE_INFINITY"} | Infinity { is_negative: true }
        | | timestamp | 9223372036825200000 | Infinity { is_negative: false }"#,
    );
}

#[test]
fn unknown_representation_is_refused_with_the_fix() {
    check(
        r#"
        string | | bytea | "00ff" | !`types = { x = "base64" }`
        string | hex | bytea | "00ff" | Bytes([0, 255])
        string[] | base64 | bytea[] | ["_w=="] | Array([Bytes([255])])
        data.New | | bigint | 1 | !io.debezium.data.New is not supported
        data.New | json | jsonb | [1] | [1]
        string.New | | text | "a" | a
        data.Bits | | bit(12) | "AgE=" | Bits("000100000010")
        data.Bits | | bit varying(12) | "Ag==" | !x = "bits"
        data.Bits | bits | bit varying(12) | "Ag==" | Bits("10")"#,
    );
    assert!(
        ["", "connect_decimal", "connect_decimal(9999)"].iter().all(|text| crate::parse_type(text).is_err())
    );
}

#[test]
fn composite_values_get_the_notation_of_their_column() {
    check(
        r#"
        map | | hstore | {"a\"":"\\","b":null} | "a\""=>"\\","b"=>NULL
        data.Json | | public.hstore | "{\"a\":\"1\"}" | "a"=>"1"
        map | | jsonb | {"a":"1"} | {"a":"1"}
        bytes | | pair | "KDEsMik=" | (1,2)
        data.DoubleVector | | vector(2) | [1.0,2.5] | [1.0,2.5]
        data.SparseDoubleVector | | sparsevec | {"dimensions":5,"vector":[[1,2.5]]} | {1:2.5}/5
        data.geometry.Point | | point | {"x":1.0,"y":2.0} | (1.0,2.0)
        data.geometry.Circle | | circle | {"center":{"x":1,"y":2},"radius":3} | <(1,2),3>
        data.geometry.Geometry | | path | {"wkb":"AQIAAAABAAAAAAAAAAAA8D8AAAAAAAAAQA==","extensions":{"closed":"true"}} | ((1.0,2.0))
        data.geometry.Geometry | | geometry | {"wkb":"AQIAAAAAAAAA","srid":4326} | 0102000020e610000000000000"#,
    );
}

#[test]
fn column_decides_without_a_schema() {
    check(
        r#"
        | | numeric(12,2) | "BOI=" | Number("12.50")
        | | numeric(12,2) | "1234" | Number("-26588.24")
        | | numeric(12,2) | "12.5" | Number("12.5")
        | | money | "BNI=" | Number("12.34")
        | | numeric(12,0) | "-123" | Number("-123")
        | | numeric | {"scale":4,"value":"/w=="} | Number("-0.0001")
        | | double precision | "Infinity" | Double(inf)
        | | timestamp(3) without time zone | 1767261600123 | Timestamp(1767261600123000000)
        | | timestamp without time zone | 1792895400000123 | Timestamp(1792895400000123000)
        | | time(0) without time zone | 37800000 | Time(37800000000000)
        | | time without time zone | 86399999999 | Time(86399999999000)
        | | time with time zone | "10:00:00Z" | 10:00:00Z
        | | date[] | [-165] | Array([Date(-165)])
        | | bytea | "AP8Q" | Bytes([0, 255, 16])
        | | bytea | "" | Bytes([])"#,
    );
    check_with(
        DatabaseKind::Sqlite,
        "?",
        r#"
        | | numeric(12,2) | "BOI=" | Number("12.50")
        | | time(0) | 37800000 | Time(37800000000000)"#,
    );
    check_with(
        DatabaseKind::MySql,
        "?",
        r#"
        | | time | 3020399000000 | Time(3020399000000000)
        | | datetime | 1767261600000 | Timestamp(1767261600000000000)
        | | linestring | {"wkb":"AQIAAAAAAAAA","srid":7} | Bytes([7, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0])"#,
    );
}

#[test]
fn ambiguous_value_without_a_schema_needs_types() {
    check(
        r#"
        | | numeric(12,0) | "1234" | !`types = { x = "decimal" }`
        | decimal | numeric(12,0) | "1234" | Number("1234")
        | | numeric | "BOI=" | !x = "connect_decimal(SCALE)"
        | connect_decimal(3) | numeric[] | ["BOI="] | Array([Number("1.250")])
        | | timestamp | 1767261600123 | !x = "epoch_millis"
        | epoch_millis | timestamp | 1767261600123 | Timestamp(1767261600123000000)
        | | timestamp(3) | 1767261600123000 | !x = "epoch_micros"
        | | time | 37800000 | !x = "time_millis"
        | | time(0) | 37800000000 | !x = "time_micros"
        | | bytea | "00ff" | !x = "hex"
        | | text | 20454 | !epoch_days
        | epoch_days | date | "x" | !correct `types`"#,
    );
}

#[test]
fn placeholder_is_recognised_in_every_form() {
    check(
        r#"
        string | | bytea | "__debezium_unavailable_value" | unchanged
        | | bytea | "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==" | unchanged
        | | uuid[] | ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"] | unchanged
        | | text | "__debezium_unavailable_value!" | __debezium_unavailable_value!"#,
    );
    for placeholder in ["é?", "hex:c3a93f"] {
        check_with(
            DatabaseKind::Postgres,
            placeholder,
            r#"
            data.Json | | jsonb | "\u00e9?" | unchanged
            string[] | | text[] | ["é?"] | unchanged
            string[] | | text[] | ["é?",null] | Array([Text("é?"), Null])
            int64[] | | bigint[] | [-61,-87,63] | unchanged
            time.Date[] | | date[] | [-61,-87,63] | unchanged
            int32[] | | integer[] | [-61] | Array([Number("-61")])
            bytes[] | | bytea[] | ["w6k/"] | unchanged
            bytes | | pair | "w6k/" | unchanged
            string | hex | bytea | "c3a93f" | unchanged
            map | | hstore | {"é?":"é?"} | unchanged
            data.Json | | hstore | "{\"é?\":\"é?\"}" | unchanged
            | | text | "__debezium_unavailable_value" | __debezium_unavailable_value"#,
        );
    }
}

#[test]
fn suggested_column_has_a_type_of_its_database() {
    for (schema, json, expected) in [
        ("connect.Decimal", "null", ["numeric", "DECIMAL(65,4)", "TEXT"]),
        ("time.Date[]", "null", ["date[]", "JSON", "TEXT"]),
        ("", "1", ["bigint", "BIGINT", "INTEGER"]),
    ] {
        let databases = [DatabaseKind::Postgres, DatabaseKind::MySql, DatabaseKind::Sqlite];
        assert_eq!(databases.map(|database| column_type(&field(schema, json), database)), expected);
    }
}
