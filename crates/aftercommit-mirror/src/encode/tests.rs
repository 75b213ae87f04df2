//! Each value is stored exactly, or refused with the fix.

use super::*;

const SECOND: i128 = 1_000_000_000;

fn n(number: &str) -> Datum {
    Datum::Number(number.to_owned())
}

fn t(text: &str) -> Datum {
    Datum::Text(text.to_owned())
}

#[test]
fn value_that_would_change_is_refused_with_the_fix() {
    let cases = [
        (Postgres, "numeric(10,2)", n("19.999"), "widen"),
        (Postgres, "numeric(4,2)", n("100"), "widen"),
        (Postgres, "numeric(4,-2)", n("150"), "widen"),
        (Postgres, "numeric(10,2)[]", Datum::Array(vec![n("0.001")]), "widen"),
        (Postgres, "numeric(10,2)[]", t("{0.001}"), "change its type"),
        (Postgres, "numeric", t("1e99999999999"), "change its type"),
        (Postgres, "integer", n("2147483648"), "widen"),
        (Postgres, "boolean", n("2"), "change its type"),
        (Postgres, "real", Datum::Double(0.123_456_789_012), "widen"),
        (Postgres, "real", Datum::Double(1e-300), "widen"),
        (Postgres, "double precision", n("9007199254740993"), "to text"),
        (Postgres, "character varying(3)", t("abc "), "widen"),
        (Postgres, "character(3)[]", Datum::Array(vec![t("abcd")]), "widen"),
        (Postgres, "name", t(&"é".repeat(32)), "widen"),
        (Postgres, "text", t("\0"), "bytea"),
        (Postgres, "bit(3)", Datum::Bits("0101".to_owned()), "widen"),
        (Postgres, "bit(3)", Datum::Bits("01".to_owned()), "bit varying"),
        (Postgres, "date", Datum::Timestamp(SECOND), "change its type"),
        (Postgres, "date", t("01/02/2026"), "change its type"),
        (Postgres, "timestamp(3) with time zone", Datum::Instant(-1000), "widen"),
        (Postgres, "timestamp without time zone", Datum::Timestamp(1), "to text"),
        (Postgres, "time(0) with time zone", t("10:00:00.5Z"), "widen"),
        (Postgres, "time without time zone", Datum::Time(-SECOND), "change its type"),
        (Postgres, "interval(0)", Datum::Duration(1), "widen"),
        (Postgres, "interval day", Datum::Duration(3_600_000_000), "to interval"),
        (Postgres, "interval year", t("P1Y2M"), "to interval"),
        (MySql, "int", n("1.5"), "widen"),
        (MySql, "int unsigned", n("-1"), "widen"),
        (MySql, "year", n("26"), "widen"),
        (MySql, "double", Datum::Double(f64::INFINITY), "to text"),
        (MySql, "float(5,2)", Datum::Double(0.125), "widen"),
        (MySql, "float(3,2)", Datum::Double(19.99_f32.into()), "widen"),
        (MySql, "double(5,2)", Datum::Double(0.125), "widen"),
        (MySql, "datetime", t("2026-01-01 10:00:00.5"), "widen"),
        (MySql, "date", Datum::Infinity { is_negative: false }, "change its type"),
        (MySql, "date", Datum::Date(3_000_000), "to text"),
        (MySql, "enum('a','b')", t("1"), "add it"),
        (MySql, "enum('a','b')", t("A"), "add it"),
        (MySql, "set('a','b')", t("a,c"), "add it"),
        (MySql, "binary(2)", Datum::Bytes(vec![1]), "varbinary"),
        (MySql, "tinytext", t(&" ".repeat(256)), "widen"),
        (Sqlite, "numeric", n("1234567890.1234567890123"), "to text"),
        (Sqlite, "integer", n("9223372036854775808"), "widen"),
        (Sqlite, "real", Datum::Double(f64::NAN), "to text"),
        (Sqlite, "string", t("007"), "to text"),
        (Sqlite, "uuid", t("1234e567890123456789012345678901"), "to text"),
    ];
    for (database, data_type, datum, fix) in cases {
        let error = encode(datum, &Column::new(database, "c", data_type), database).expect_err(data_type);
        assert!(error.contains(fix) && error.ends_with("or exclude the field"), "{data_type}: {error}");
    }
    let required = Column { is_nullable: false, ..Column::new(MySql, "c", "timestamp") };
    assert!(encode(Datum::Null, &required, MySql).unwrap_err().contains("allow NULL"));
}

#[test]
fn text_column_holds_any_value() {
    let cases = [
        (Datum::Boolean(true), "true"),
        (n("-0.0100"), "-0.0100"),
        (Datum::Float(0.1), "0.1"),
        (Datum::Double(f64::NEG_INFINITY), "-Infinity"),
        (Datum::Bytes(vec![0, 255]), "\\x00ff"),
        (Datum::Bits("010".to_owned()), "010"),
        (Datum::Date(-719_529), "-0001-12-31"),
        (Datum::Time(-90_000 * SECOND - 1), "-25:00:00.000000001"),
        (Datum::Timestamp(-SECOND / 2), "1969-12-31T23:59:59.5"),
        (Datum::Instant(0), "1970-01-01T00:00:00.000000Z"),
        (Datum::Infinity { is_negative: true }, "-infinity"),
        (Datum::Duration(-86_400_500_000), "P-1DT0H0M-0.5S"),
        (
            Datum::Array(vec![n("1.50"), Datum::Null, t("\""), Datum::Float(f32::NAN)]),
            r#"[1.50,null,"\"","NaN"]"#,
        ),
    ];
    for database in [Postgres, MySql, Sqlite] {
        for (datum, expected) in cases.clone() {
            assert_eq!(
                encode(datum, &Column::new(database, "c", "text"), database).unwrap().unwrap(),
                expected
            );
        }
    }
}

#[test]
fn equal_keys_have_equal_text() {
    let cases = [
        (Postgres, "numeric", n("1.50"), n("1.5000")),
        (Postgres, "double precision", Datum::Double(-0.0), n("0")),
        (Postgres, "character(3)", t("a"), t("a  ")),
        (Postgres, "timestamp with time zone", Datum::Instant(0), t("1970-01-01T01:00:00+01:00")),
        (MySql, "int", n("7.0"), t("7")),
        (Sqlite, "text", n("1.50"), n("1.5000")),
    ];
    for (database, data_type, first, second) in cases {
        let key = Column { is_key: true, ..Column::new(database, "c", data_type) };
        assert_eq!(encode(first, &key, database).unwrap(), encode(second, &key, database).unwrap());
    }
}
