//! Whether the copy can store every value that the original can.

use aftercommit::core::Finding;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;

use super::column_place;
use crate::Database;
use crate::datum::Datum;
use crate::encode::{encode, integer_range};
use crate::pair::{Pair, is_restated};
use crate::table::{Column, Kind};

/// The length of a value that stands for one without a limit. It exceeds MySQL's `TEXT`.
const LONG: usize = 70_000;

pub(super) async fn findings(database: &Database, pair: &Pair<'_>) -> Result<Vec<Finding>, CommandError> {
    let place = format!("table {}", pair.mirror.table);
    let Some(copy) = pair.copy.as_ref().map(|it| &it.table) else {
        let fix = "create it empty, with the original's columns and primary key";
        return Ok(vec![Finding::refuse(place, "the copy does not exist", fix)]);
    };
    let mut findings = Vec::new();
    match database.check(pair.mirror).await {
        Err(CommandError::Usage(what)) => findings.push(Finding::refuse(&place, what, "correct the copy")),
        checked => checked?,
    }
    for required in copy.columns.iter().filter(|it| it.is_required) {
        if pair.columns().all(|(_, own)| own.is_none_or(|own| own.name != required.name)) {
            let what = format!("no column of the original supplies its required column {}", required.quoted);
            findings.push(Finding::refuse(
                &place,
                what,
                "drop that column or its NOT NULL, or give it a default",
            ));
        }
    }
    for (original, column) in pair.columns() {
        let place = column_place(pair, original);
        let Some(column) = column else {
            let fix = format!(
                "add one like {} to {}, or set `exclude` or `rename` in the config file",
                original.data_type, copy.quoted
            );
            findings.push(Finding::refuse(place, "the copy has no column for it", fix));
            continue;
        };
        let name = format!("{}.{} ({})", copy.quoted, column.quoted, column.data_type);
        if is_restated(original, column) {
            let what = format!(
                "{name} stores it in another notation, so `aftercommit mirror verify` cannot compare it"
            );
            findings.push(Finding::unchecked(&place, what, "give the copy's column the original's type"));
        }
        let has_type =
            pair.original.table.database == copy.database && original.data_type == column.data_type;
        let mut values = if has_type { Vec::new() } else { extremes(original, pair.original.table.database) };
        values.extend(original.is_nullable.then_some(Datum::Null));
        let refused = values
            .into_iter()
            .find_map(|value| Some((value == Datum::Null, encode(value, column, copy.database).err()?)));
        if let Some((is_null, fix)) = refused.filter(|_| !column.is_generated) {
            // Few columns hold every value of a type without a limit.
            let is_unlimited = original.modifiers.is_empty()
                && matches!(original.kind, Kind::Text | Kind::Bytes | Kind::Decimal { .. });
            let level = if is_unlimited && !is_null { Finding::warn } else { Finding::refuse };
            findings.push(level(
                place,
                format!("it can have a value that {name} does not store, which would pause the mirror"),
                fix,
            ));
        }
    }
    Ok(findings)
}

/// The values that need the most from a column.
fn extremes(column: &Column, database: DatabaseKind) -> Vec<Datum> {
    let nanos = |digits: Option<u8>| 10_i128.pow(9 - u32::from(digits.unwrap_or(6).min(9)));
    let length = column.size().unwrap_or(LONG);
    let values = match column.kind {
        Kind::Boolean => vec![Datum::Boolean(true)],
        Kind::Integer => {
            let range = integer_range(column, database);
            vec![Datum::Number(range.start.to_string()), Datum::Number((range.end - 1).to_string())]
        }
        Kind::Decimal { scale } => {
            let unstated_precision = if column.family == "money" { 19 } else { 80 };
            let digits = "9".repeat(column.size().unwrap_or(unstated_precision));
            vec![Datum::Number(aftercommit_mapping::scaled(&digits, scale.unwrap_or(40)))]
        }
        Kind::Float => vec![Datum::Float(1.234_567_8e-30)],
        Kind::Double => vec![Datum::Double(1.234_567_890_123_456_7e-300)],
        Kind::Text => vec![Datum::Text("x".repeat(length))],
        Kind::Json => vec![Datum::Text("{}".to_owned())],
        Kind::Bytes if column.mentions(&["bytea", "binary", "blob"]) => vec![Datum::Bytes(vec![0; length])],
        Kind::Bits { length: Some(length) } => vec![Datum::Bits("1".repeat(length as usize))],
        Kind::Date => vec![Datum::Date(1)],
        Kind::Time { digits } => vec![Datum::Time(nanos(digits))],
        Kind::Timestamp { digits } => vec![Datum::Timestamp(nanos(digits))],
        Kind::Instant { digits } => vec![Datum::Instant(nanos(digits))],
        Kind::Interval => vec![Datum::Text("P1MT0.000001S".to_owned())],
        Kind::Other if column.family == "uuid" => vec![Datum::Text(uuid::Uuid::max().to_string())],
        Kind::Bytes | Kind::Bits { .. } | Kind::Other => Vec::new(),
    };
    if column.is_array { vec![Datum::Array(values)] } else { values }
}
