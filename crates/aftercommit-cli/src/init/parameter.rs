//! Chooses the type of a column's parameter.

use aftercommit_diagnostics::DatabaseKind;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::columns::Column;
use super::fields::Field;

/// A column that the statements write.
pub(super) struct Parameter<'a> {
    pub(super) column: &'a Column,
    pub(super) name: String,
    pub(super) pointer: String,
    pub(super) kind: &'static str,
    pub(super) scale: Option<i32>,
    /// Whether its unit or scale is inferred from the column and the value.
    pub(super) is_guess: bool,
}

impl<'a> Parameter<'a> {
    /// `field` is `None` if the samples have none at `pointer`.
    pub(super) fn new(
        column: &'a Column,
        name: String,
        pointer: String,
        field: Option<&Field>,
        is_debezium: bool,
        database: DatabaseKind,
    ) -> Self {
        let (value, schema) =
            field.map_or((&Value::Null, &Value::Null), |field| (&field.value, &field.schema));
        let declared = declared(schema);
        // A null does not show how Debezium would write the value, so its default is assumed.
        let may_be_encoded = is_debezium && !matches!(schema["type"].as_str(), Some("string" | "double"));
        let (kind, scale) = declared
            .or_else(|| {
                on_mysql(column, value).filter(|_| database == DatabaseKind::MySql).map(|kind| (kind, None))
            })
            .unwrap_or_else(|| inferred(column, value, is_debezium, may_be_encoded));
        let has_unit = scale.is_some()
            || kind.starts_with("time_")
            || kind.starts_with("epoch_") && kind != "epoch_days";
        Self { column, name, pointer, kind, scale, is_guess: declared.is_none() && has_unit }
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
fn on_mysql(column: &Column, value: &Value) -> Option<&'static str> {
    let has_offset = value.as_str().is_some_and(|text| OffsetDateTime::parse(text, &Rfc3339).is_ok());
    Some(match column.base_type() {
        "datetime" | "timestamp" if has_offset => "rfc3339",
        // Debezium writes a `timestamp` with an offset.
        "timestamp" if value.is_null() => "rfc3339",
        "tinyint" | "bit" if value.is_boolean() => "boolean",
        "tinyint" | "mediumint" | "year" => "integer",
        // Its range exceeds that of `integer`.
        "bigint" if column.data_type.contains("unsigned") => "decimal",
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
    let is_encoded = may_be_encoded && value.is_null();
    let is_json_text = value
        .as_str()
        .and_then(|text| serde_json::from_str::<Value>(text).ok())
        .is_some_and(|inner| inner.is_object() || inner.is_array());
    let kind = match base {
        _ if data_type.ends_with("[]") => "json",
        "numeric" | "decimal"
            if may_be_encoded
                && !value.is_number()
                && value.as_str().is_none_or(|text| text.parse::<f64>().is_err()) =>
        {
            let scale =
                data_type.split_once(',').and_then(|(_, scale)| scale.trim_matches([' ', ')']).parse().ok());
            return (
                "connect_decimal",
                scale.or_else(|| (value.is_string() || data_type.contains('(')).then_some(0)),
            );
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
        "time" if value.is_number() || is_encoded => "time_micros",
        "date" | "timestamp" | "datetime" => match value.as_f64().map(f64::abs) {
            None if is_encoded && base == "date" => "epoch_days",
            None if is_encoded && !data_type.contains("with time zone") => "epoch_micros",
            None => "text",
            Some(..1e7) if base == "date" => "epoch_days",
            Some(..1e11) if !is_debezium => "epoch_seconds",
            Some(..1e14) => "epoch_millis",
            Some(..1e17) => "epoch_micros",
            Some(_) => "epoch_nanos",
        },
        _ => "text",
    };
    (kind, None)
}
