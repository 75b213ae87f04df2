//! Chooses the type of a column's parameter.

use aftercommit_diagnostics::DatabaseKind;
use aftercommit_mapping::schema::{Type, logical_type};
use aftercommit_mapping::time_with_offset;
use serde_json::Value;

use super::columns::Column;
use super::fields::Field;
use super::unit;

/// A column that the statements write.
pub(super) struct Parameter<'a> {
    pub(super) column: &'a Column,
    pub(super) name: String,
    pub(super) pointer: String,
    pub(super) kind: &'static str,
    pub(super) scale: Option<i32>,
    /// Whether its unit is inferred from the column and the value.
    pub(super) is_guess: bool,
    /// Whether the sample's value does not support its type, so that `consume` must check each value.
    pub(super) is_unconfirmed: bool,
}

impl<'a> Parameter<'a> {
    /// `field` is `None` if the samples have none at `pointer`.
    pub(super) fn new(
        column: &'a Column,
        name: String,
        pointer: String,
        field: Option<&Field>,
        database: DatabaseKind,
    ) -> Self {
        let (value, schema) =
            field.map_or((&Value::Null, &Value::Null), |field| (&field.value, &field.schema));
        let declared = declared(schema);
        let is_mysql = database == DatabaseKind::MySql;
        let special = on_mysql(column, value).filter(|_| is_mysql);
        let time = value.as_f64().and_then(|number| unit::of_time(column, number));
        let (kind, scale, is_unconfirmed) = match (declared, special, time) {
            (Some((kind, scale)), ..) => (kind, scale, false),
            (_, Some(kind), _) => (kind, None, false),
            (.., Some((kind, is_unconfirmed))) => (kind, None, is_unconfirmed),
            _ => {
                // MySQL reads some epoch times as dates.
                let is_time = is_mysql && matches!(column.base_type(), "date" | "datetime" | "time");
                (inferred(column, value), None, value.is_null() && is_time)
            }
        };
        let is_epoch = kind.starts_with("epoch_") && kind != "epoch_days";
        let is_guess = declared.is_none() && (is_epoch || kind.starts_with("time_"));
        Self { column, name, pointer, kind, scale, is_guess, is_unconfirmed }
    }
}

/// The type and scale for one of Kafka Connect's or Debezium's logical types.
fn declared(schema: &Value) -> Option<(&'static str, Option<i32>)> {
    let kind = match logical_type(schema["name"].as_str()?, schema)? {
        Type::Decimal(scale) => return Some(("connect_decimal", scale)),
        Type::Date => "epoch_days",
        Type::Timestamp(3) => "epoch_millis",
        Type::Timestamp(6) => "epoch_micros",
        Type::Timestamp(9) => "epoch_nanos",
        Type::Time(3) => "time_millis",
        Type::Time(6) => "time_micros",
        _ => return None,
    };
    Some((kind, None))
}

/// The type for a column whose type only MySQL has, or reads differently.
fn on_mysql(column: &Column, value: &Value) -> Option<&'static str> {
    let has_offset = value.as_str().is_some_and(|text| time_with_offset(text).is_some());
    Some(match column.base_type() {
        "datetime" | "timestamp" if has_offset => "rfc3339",
        "timestamp" if value.is_null() => "rfc3339",
        "tinyint" | "bit" if value.is_boolean() => "boolean",
        // Their range exceeds that of `integer`.
        "bit" if column.data_type == "bit(64)" => "decimal",
        "bigint" if column.data_type.contains("unsigned") => "decimal",
        "tinyint" | "mediumint" | "year" | "bit" => "integer",
        "binary" | "varbinary" | "tinyblob" | "mediumblob" | "longblob" => "base64",
        _ => return None,
    })
}

fn inferred(column: &Column, value: &Value) -> &'static str {
    let (data_type, base) = (&column.data_type, column.base_type());
    let is_json_text = value
        .as_str()
        .and_then(|text| serde_json::from_str::<Value>(text).ok())
        .is_some_and(|inner| inner.is_object() || inner.is_array());
    match base {
        _ if data_type.ends_with("[]") => "json",
        "json" | "jsonb" if is_json_text => "text",
        "json" | "jsonb" => "json",
        _ if value.is_object() || value.is_array() => "json",
        "boolean" | "bool" => "boolean",
        "smallint" | "integer" | "int" | "bigint" | "" if value.is_boolean() => "boolean",
        "smallint" | "integer" | "int" | "bigint" => "integer",
        "numeric" | "decimal" | "real" | "double" | "float" => "decimal",
        "bytea" | "blob" => "base64",
        _ => "text",
    }
}
