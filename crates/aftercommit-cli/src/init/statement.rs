//! Writes the SQL statement, as lines.

use aftercommit_diagnostics::DatabaseKind;

use aftercommit_statements::{mysql_error, other_row_error};

use super::columns::Table;
use super::parameter::Parameter;

fn condition(keys: &[&Parameter<'_>]) -> String {
    Vec::from_iter(keys.iter().map(|key| format!("{} = :{}", key.column.quoted, key.name))).join(" AND ")
}

pub(super) fn upsert(table: &Table, parameters: &[Parameter<'_>], keys: &[&Parameter<'_>]) -> Vec<String> {
    let columns = Vec::from_iter(parameters.iter().map(|it| it.column.quoted.as_str())).join(", ");
    let values = Vec::from_iter(parameters.iter().map(value)).join(", ");
    let mut lines = vec![format!("INSERT INTO {} ({columns})", table.name), format!("VALUES ({values})")];
    if table.kind == DatabaseKind::MySql {
        lines.extend(on_duplicate_key(parameters, keys));
    } else if !keys.is_empty() {
        let keys = Vec::from_iter(keys.iter().map(|key| key.column.quoted.as_str())).join(", ");
        let updated = Vec::from_iter(parameters.iter().filter(|it| !it.column.is_key));
        lines.push(format!(
            "ON CONFLICT ({keys}) DO {}",
            if updated.is_empty() { "NOTHING" } else { "UPDATE SET" }
        ));
        for (index, parameter) in updated.iter().enumerate() {
            let comma = if index + 1 < updated.len() { "," } else { "" };
            lines.push(format!("    {0} = excluded.{0}{comma}", parameter.column.quoted));
        }
    }
    lines
}

/// MySQL cannot name the key that conflicts, and has no name for the proposed row that MariaDB also knows.
fn on_duplicate_key(parameters: &[Parameter<'_>], keys: &[&Parameter<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(first) = keys.first().map(|key| &key.column.quoted) {
        lines.push("ON DUPLICATE KEY UPDATE".to_owned());
        for it in parameters.iter().filter(|it| !it.column.is_key) {
            lines.push(format!("    {} = :{},", it.column.quoted, it.name));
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

fn value(Parameter { column, name, .. }: &Parameter<'_>) -> String {
    if column.data_type.ends_with("[]") {
        // A cast to a length would truncate.
        let array = if column.data_type.starts_with("character") { "text[]" } else { &column.data_type };
        format!(
            "CASE WHEN :{name} IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(:{name}))::{array} END"
        )
    } else if column.is_auto_increment {
        format!("IF(:{name}, :{name}, {})", mysql_error("'AUTO_INCREMENT would replace 0'"))
    } else {
        format!(":{name}")
    }
}
