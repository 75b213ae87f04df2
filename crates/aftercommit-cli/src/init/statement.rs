//! Writes the SQL statements, as lines.

use aftercommit_diagnostics::DatabaseKind;

use super::columns::Table;
use super::parameter::Parameter;

/// What Debezium sends for a large value that an update did not change.
const OMITTED: &str = "'__debezium_unavailable_value'";

pub(super) fn delete(table: &Table, keys: &[&Parameter<'_>]) -> Vec<String> {
    vec![format!("DELETE FROM {} WHERE {}", table.name, condition(keys))]
}

fn condition(keys: &[&Parameter<'_>]) -> String {
    Vec::from_iter(keys.iter().map(|key| format!("{} = :{}", key.column.quoted, key.name))).join(" AND ")
}

pub(super) fn upsert(
    table: &Table,
    parameters: &[Parameter<'_>],
    keys: &[&Parameter<'_>],
    is_debezium: bool,
) -> Vec<String> {
    if table.kind == DatabaseKind::MySql {
        return mysql_upsert(table, parameters, keys, is_debezium);
    }
    let columns = Vec::from_iter(parameters.iter().map(|it| it.column.quoted.as_str())).join(", ");
    let values = Vec::from_iter(parameters.iter().map(|it| value(table, it, is_debezium))).join(", ");
    let alias = if is_debezium { " AS existing" } else { "" };
    let overriding =
        if parameters.iter().any(|it| it.column.is_identity) { "OVERRIDING SYSTEM VALUE " } else { "" };
    let mut lines = vec![
        format!("INSERT INTO {}{alias} ({columns})", table.name),
        format!("{overriding}VALUES ({values})"),
    ];
    if !keys.is_empty() {
        let keys = Vec::from_iter(keys.iter().map(|key| key.column.quoted.as_str())).join(", ");
        let updated =
            Vec::from_iter(parameters.iter().filter(|it| !it.column.is_key && !it.column.is_identity));
        lines.push(format!(
            "ON CONFLICT ({keys}) DO {}",
            if updated.is_empty() { "NOTHING" } else { "UPDATE SET" }
        ));
        for (index, parameter) in updated.iter().enumerate() {
            let comma = if index + 1 < updated.len() { "," } else { "" };
            lines.push(format!(
                "    {} = {}{comma}",
                parameter.column.quoted,
                update(parameter, is_debezium)
            ));
        }
    }
    lines
}

/// MySQL cannot name the key that conflicts, and has no name for the proposed row that MariaDB also knows.
fn mysql_upsert(
    table: &Table,
    parameters: &[Parameter<'_>],
    keys: &[&Parameter<'_>],
    is_debezium: bool,
) -> Vec<String> {
    let columns = Vec::from_iter(parameters.iter().map(|it| it.column.quoted.as_str())).join(", ");
    let unless_omitted = |Parameter { column, name, kind, .. }: &Parameter<'_>, then: &str| {
        let is_large =
            ["char", "text", "json", "binary", "blob"].iter().any(|end| column.base_type().ends_with(end));
        if column.base_type() == "bit" && *kind == "base64" {
            // Debezium writes the lowest byte first.
            format!("REVERSE(CAST(:{name} AS BINARY))")
        } else if is_debezium && is_large && matches!(*kind, "text" | "base64") {
            format!("IF(:{name} = {OMITTED}, {then}, :{name})")
        } else {
            format!(":{name}")
        }
    };
    // The row to insert must be valid even if it conflicts.
    let value = |it @ Parameter { column, name, .. }: &Parameter<'_>| match column.base_type() {
        "json" | "bit" => unless_omitted(it, "'null'"),
        _ if column.is_auto_increment => {
            format!("IF(:{name}, :{name}, {})", error("'AUTO_INCREMENT would replace 0'"))
        }
        _ => format!(":{name}"),
    };
    let values = Vec::from_iter(parameters.iter().map(value)).join(", ");
    let mut lines = vec![format!("INSERT INTO {} ({columns})", table.name), format!("VALUES ({values})")];
    if let Some(first) = keys.first().map(|key| &key.column.quoted) {
        lines.push("ON DUPLICATE KEY UPDATE".to_owned());
        for it in parameters.iter().filter(|it| !it.column.is_key) {
            lines.push(format!("    {} = {},", it.column.quoted, unless_omitted(it, &it.column.quoted)));
        }
        lines.push("    /* Fails if another unique key matched a different row. */".to_owned());
        lines.push(format!(
            "    {first} = IF({} OR {}, {first}, NULL)",
            condition(keys),
            other_row_error(first)
        ));
    }
    lines
}

/// An expression that fails in MySQL's strict mode, with the text in the error. Only stored code may use SIGNAL.
fn error(text: &str) -> String {
    format!("CAST({text} AS SIGNED)")
}

/// The expression that fails an upsert which has matched the wrong row. NULL would not, because AUTO_INCREMENT takes it as 0.
pub(crate) fn other_row_error(key: &str) -> String {
    error(&format!("CONCAT('a unique key matches the other row ', {key})"))
}

fn value(table: &Table, Parameter { column, name, kind, .. }: &Parameter<'_>, is_debezium: bool) -> String {
    match column.base_type() {
        _ if column.data_type.ends_with("[]") => format!(
            "CASE WHEN :{name} IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(:{name}))::{} END",
            // A cast to a length would truncate.
            if column.data_type.starts_with("character") { "text[]" } else { &column.data_type }
        ),
        "interval" if *kind == "integer" && table.kind == DatabaseKind::Postgres => {
            format!(":{name} * interval '1 microsecond'")
        }
        // The row to insert must be valid even if it conflicts.
        json @ ("json" | "jsonb") if is_debezium && table.kind == DatabaseKind::Postgres => {
            format!("CASE :{name} WHEN {OMITTED} THEN 'null' ELSE :{name} END::{json}")
        }
        _ => format!(":{name}"),
    }
}

fn update(Parameter { column, name, kind, .. }: &Parameter<'_>, is_debezium: bool) -> String {
    let quoted = &column.quoted;
    let omitted = match column.base_type() {
        _ if !is_debezium || !matches!(*kind, "text" | "base64") => None,
        "text" | "character" | "varchar" | "json" | "jsonb" | "bytea" => Some(OMITTED.to_owned()),
        "blob" => Some(format!("CAST({OMITTED} AS BLOB)")),
        _ => None,
    };
    omitted.map_or_else(
        || format!("excluded.{quoted}"),
        |omitted| format!("CASE :{name} WHEN {omitted} THEN existing.{quoted} ELSE excluded.{quoted} END"),
    )
}
