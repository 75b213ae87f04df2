//! Chooses the type of a column's parameter.

use aftercommit_diagnostics::DatabaseKind;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::columns::Column;
use super::fields::{Changes, Field};
use super::unit;

/// A column that the statements write.
pub(super) struct Parameter<'a> {
    pub(super) column: &'a Column,
    pub(super) name: String,
    pub(super) pointer: String,
    pub(super) kind: &'static str,
    pub(super) scale: Option<i32>,
    /// Whether its unit or scale is inferred from the column and the value.
    pub(super) is_guess: bool,
    /// Whether the sample's value does not support its type, so that `consume` must check each value.
    pub(super) is_unconfirmed: bool,
    /// Whether it is a clock's time that Debezium has written as if in UTC, which a MySQL session's zone must not shift.
    pub(super) is_utc: bool,
}

impl<'a> Parameter<'a> {
    /// `field` is `None` if the samples have none at `pointer`.
    pub(super) fn new(
        column: &'a Column,
        name: String,
        pointer: String,
        field: Option<&Field>,
        changes: Option<&Changes>,
        database: DatabaseKind,
    ) -> Self {
        let (value, schema) =
            field.map_or((&Value::Null, &Value::Null), |field| (&field.value, &field.schema));
        let declared = declared(schema);
        let (is_debezium, is_mysql) = (changes.is_some(), database == DatabaseKind::MySql);
        // A null does not show how Debezium would write the value, so its default is assumed.
        let may_be_encoded = is_debezium && !matches!(schema["type"].as_str(), Some("string" | "double"));
        let may_be_number = value.is_number() || may_be_encoded && value.is_null();
        let special = on_mysql(column, value, is_debezium).filter(|_| is_mysql);
        let time = unit::of_time(column, value, changes, database).filter(|_| may_be_number);
        let (kind, scale, is_unconfirmed) = match (declared, special, time) {
            (Some((kind, scale)), ..) => (kind, scale, false),
            (_, Some(kind), _) => (kind, None, false),
            (.., Some((kind, is_unconfirmed))) => (kind, None, is_unconfirmed),
            _ => {
                let (kind, scale) = inferred(column, value, is_debezium, may_be_encoded);
                // Digits are valid base64, and MySQL reads some epoch times as dates.
                let is_time = is_mysql && matches!(column.base_type(), "date" | "datetime" | "time");
                (kind, scale, value.is_null() && (scale == Some(0) || is_time))
            }
        };
        let is_epoch = kind.starts_with("epoch_") && kind != "epoch_days";
        let has_unit =
            is_epoch || kind.starts_with("time_") || kind == "connect_decimal" && !value.is_object();
        let (is_guess, is_utc) = (declared.is_none() && has_unit, is_mysql && is_debezium && is_epoch);
        Self { column, name, pointer, kind, scale, is_guess, is_unconfirmed, is_utc }
    }
}

/// The type and scale for one of Kafka Connect's or Debezium's logical types.
fn declared(schema: &Value) -> Option<(&'static str, Option<i32>)> {
    let (namespace, name) = schema["name"].as_str()?.rsplit_once('.')?;
    if !matches!(namespace, "org.apache.kafka.connect.data" | "io.debezium.time" | "io.debezium.data") {
        return None;
    }
    let kind = match name {
        "Decimal" | "VariableScaleDecimal" => "connect_decimal",
        "Date" => "epoch_days",
        "Timestamp" => "epoch_millis",
        "MicroTimestamp" => "epoch_micros",
        "NanoTimestamp" => "epoch_nanos",
        "Time" => "time_millis",
        "MicroTime" => "time_micros",
        _ => return None,
    };
    Some((kind, schema["parameters"]["scale"].as_str().and_then(|scale| scale.parse().ok())))
}

/// The type for a column whose type only MySQL has, or reads differently.
fn on_mysql(column: &Column, value: &Value, is_debezium: bool) -> Option<&'static str> {
    let has_offset = value.as_str().is_some_and(|text| OffsetDateTime::parse(text, &Rfc3339).is_ok());
    Some(match column.base_type() {
        "datetime" | "timestamp" if has_offset => "rfc3339",
        // Debezium writes a `timestamp` with an offset.
        "timestamp" if value.is_null() => "rfc3339",
        "tinyint" | "bit" if value.is_boolean() => "boolean",
        "bit" if is_debezium && value.is_null() && column.modifier(0) == Some(1) => "boolean",
        "bit" if is_debezium && !value.is_number() => "base64",
        // Their range exceeds that of `integer`.
        "bit" if column.modifier(0) == Some(64) => "decimal",
        "bigint" if column.data_type.contains("unsigned") => "decimal",
        "tinyint" | "mediumint" | "year" | "bit" => "integer",
        "binary" | "varbinary" | "tinyblob" | "mediumblob" | "longblob" => "base64",
        _ => return None,
    })
}

fn inferred(
    column: &Column,
    value: &Value,
    is_debezium: bool,
    may_be_encoded: bool,
) -> (&'static str, Option<i32>) {
    let (data_type, base) = (&column.data_type, column.base_type());
    let is_json_text = value
        .as_str()
        .and_then(|text| serde_json::from_str::<Value>(text).ok())
        .is_some_and(|inner| inner.is_object() || inner.is_array());
    let kind = match base {
        _ if data_type.ends_with("[]") => "json",
        "numeric" | "decimal" if may_be_encoded && !is_plain_decimal(column, value) => {
            // Without a precision the column has no scale to take, and `consume` asks for one.
            return ("connect_decimal", column.modifier(1).or_else(|| column.modifier(0).map(|_| 0)));
        }
        // Debezium sends JSON as a string.
        "json" | "jsonb" if is_debezium || is_json_text => "text",
        "json" | "jsonb" => "json",
        _ if value.is_object() || value.is_array() => "json",
        "boolean" | "bool" => "boolean",
        "smallint" | "integer" | "int" | "bigint" | "" if value.is_boolean() => "boolean",
        "smallint" | "integer" | "int" | "bigint" => "integer",
        "interval" if may_be_encoded && !value.is_string() => "integer",
        "numeric" | "decimal" | "real" | "double" | "float" => "decimal",
        "bytea" | "blob" => "base64",
        _ => "text",
    };
    (kind, None)
}

/// Whether Debezium has written a number or its digits. Digits can also be base64, but a column with a scale gives them a point.
fn is_plain_decimal(column: &Column, value: &Value) -> bool {
    let has_scale = column.modifier(1).is_some_and(|scale| scale > 0);
    let may_be_base64 = |text: &str| has_scale && BASE64_STANDARD.decode(text).is_ok();
    value.is_number()
        || value.as_str().is_some_and(|text| text.parse::<f64>().is_ok() && !may_be_base64(text))
}
