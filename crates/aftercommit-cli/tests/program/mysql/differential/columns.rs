//! The column types, and values that suit them, as an application or Debezium sends them.

use num_bigint::BigInt;
use proptest::prelude::any;
use serde_json::json;

use super::random::{Argument, Random};

pub(super) const COLUMNS: [&str; 38] = [
    "boolean",
    "tinyint",
    "smallint unsigned",
    "mediumint",
    "int",
    "bigint",
    "bigint unsigned",
    "decimal(10,2)",
    "decimal(10,2) unsigned",
    "decimal(20,4) zerofill",
    "decimal(20)",
    "float",
    "double",
    "bit(1)",
    "bit(8)",
    "bit(64)",
    "year",
    "date",
    "time",
    "time(6)",
    "datetime",
    "datetime(3)",
    "datetime(6)",
    "timestamp",
    "timestamp(6)",
    "char(8)",
    "varchar(30)",
    "varchar(30) CHARACTER SET latin1",
    "varchar(30) CHARACTER SET utf8mb3",
    "text",
    "binary(4)",
    "varbinary(30)",
    "blob",
    "enum('a','b')",
    "set('a','b')",
    "json",
    "longtext",
    "point",
];

pub(super) fn value(column: &str, is_debezium: bool, random: &mut Random) -> Argument {
    let mut parts = column.split(['(', ',', ')', ' ']);
    let (base, precision, scale) = (parts.next().unwrap(), parts.next(), parts.next());
    let [precision, scale] =
        [precision, scale].map(|it| it.and_then(|it| it.parse::<usize>().ok()).unwrap_or(0));
    let encoded = |bytes: &[u8], sql: String| Argument { sql, ..Argument::bytes(bytes) };
    // Debezium sends no more digits than the column has.
    let step = if is_debezium && precision == 0 { 1000 } else { 1 };
    match base {
        "boolean" => Argument::plain(json!(random.next(any::<bool>()))),
        "bit" if precision == 1 => Argument::plain(json!(random.next(any::<bool>()))),
        "bit" => {
            let bits = random.next(any::<u64>()) >> (64 - precision);
            let plain = Argument::plain(json!(bits));
            if is_debezium { encoded(&bits.to_le_bytes()[..precision / 8], plain.sql) } else { plain }
        }
        "tinyint" => Argument::plain(json!(random.next(any::<i8>()))),
        "smallint" | "mediumint" | "int" => Argument::plain(json!(random.next(any::<u16>()))),
        "bigint" if column.ends_with("unsigned") => Argument::plain(json!(random.next(any::<u64>()))),
        "bigint" => Argument::plain(json!(random.next(any::<i64>()))),
        "decimal" => {
            let unscaled = random.next(10_000..99_999_999_u32);
            let digits = unscaled.to_string();
            let (whole, fraction) = digits.split_at(digits.len() - scale);
            let plain = Argument::digits(format!("{whole}.{fraction}").trim_end_matches('.'));
            if is_debezium { encoded(&BigInt::from(unscaled).to_signed_bytes_be(), plain.sql) } else { plain }
        }
        "float" | "double" => Argument::plain(json!(f64::from(random.next(any::<i32>())) / 1024.0)),
        "year" => Argument::plain(json!(random.next(1901..2155))),
        "date" if is_debezium => {
            let days = random.next(-30_000..30_000);
            Argument { json: json!(days), sql: format!("DATE '1970-01-01' + INTERVAL {days} DAY") }
        }
        "date" => Argument::text(&random.next("19[0-9]{2}-0[1-9]-1[0-9]")),
        "time" if is_debezium => {
            let micros = random.next(100..86_399_i64) * 1_000_000 + if precision > 0 { 123_456 } else { 0 };
            Argument { json: json!(micros), sql: format!("sec_to_time({micros} * 0.000001)") }
        }
        "time" => Argument::text(&random.next("1[0-9]:[0-5][0-9]:07\\.[0-9]{6}")),
        // The clock's time, whatever the session's zone.
        "datetime" if is_debezium => {
            let millis = random.millis() / step * step;
            let sql = format!("TIMESTAMP '1970-01-01 00:00:00' + INTERVAL {millis}000 MICROSECOND");
            Argument { json: json!(if precision > 3 { millis * 1000 } else { millis }), sql }
        }
        "datetime" if precision == 0 => Argument::text(&random.next("19[0-9]{2}-0[1-9]-1[0-9] 10:30:00")),
        "datetime" => Argument::instant(random.millis(), precision == 6),
        "timestamp" => Argument::instant(random.millis() / step * step, is_debezium || precision == 0),
        // Debezium pads it to the column's length.
        "binary" if is_debezium => Argument::bytes(&[random.bytes(0..5), vec![0; 4]].concat()[..4]),
        "binary" | "varbinary" | "blob" => Argument::bytes(&random.bytes(0..5)),
        "enum" | "set" => Argument::text(random.of(&["a", "b", "a,b"])),
        "json" => {
            let json = json!({ "a": random.next("[a'\"\\\\é😀]{0,5}"), "b": [1, true, null] });
            let text = Argument::text(&json.to_string());
            if is_debezium { text } else { Argument { json, ..text } }
        }
        // No parameter type builds a geometry, so this one must be refused.
        "point" => Argument::text("POINT(1 2)"),
        _ => Argument::text(&random.next("[a-c'\"\\\\:;? é😀\n%-]{0,8}")),
    }
}
