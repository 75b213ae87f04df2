//! Guesses the unit of a date or time that is sent as a number, without a schema.

use aftercommit_diagnostics::DatabaseKind;
use serde_json::Value;

use super::columns::Column;
use super::fields::Changes;
use crate::mapping::guess::{MILLIS_PER_DAY, shows_unit};

const EPOCHS: [(&str, u8); 4] =
    [("epoch_seconds", 0), ("epoch_millis", 3), ("epoch_micros", 6), ("epoch_nanos", 9)];

/// The parameter's type, and whether the sample leaves it unconfirmed. `None` if the column takes no such number.
///
/// `value` is a number, or a null of Debezium's.
pub(super) fn of_time(
    column: &Column,
    value: &Value,
    changes: Option<&Changes>,
    database: DatabaseKind,
) -> Option<(&'static str, bool)> {
    let (base, number) = (column.base_type(), value.as_f64().unwrap_or(0.0));
    // Debezium writes a time with a zone as text.
    if column.data_type.ends_with("[]") || value.is_null() && column.data_type.contains("with time zone") {
        return None;
    }
    let connector = changes.and_then(|changes| changes.connector.as_deref());
    let is_from_mysql =
        connector.map_or(database == DatabaseKind::MySql, |name| matches!(name, "mysql" | "mariadb"));
    // Debezium's unit follows the source column's precision, whose default is 0 on MySQL and 6 on PostgreSQL.
    let is_millis = column.modifier(0).map_or(is_from_mysql, |precision| precision <= 3);
    Some(match base {
        "time" if number > MILLIS_PER_DAY => ("time_micros", false),
        // From MySQL, a TIME has microseconds whatever its precision.
        "time" if changes.is_some() && is_millis && !is_from_mysql => ("time_millis", false),
        "time" if changes.is_some() && connector.is_none() && number > 0.0 => ("time_millis", false),
        "time" => ("time_micros", true),
        "date" if number.abs() < 1e7 => ("epoch_days", false),
        "date" | "timestamp" | "datetime" => {
            let units = &EPOCHS[usize::from(changes.is_some())..];
            match units.iter().find(|(_, digits)| shows_unit(number, *digits)) {
                Some((kind, _)) => (*kind, false),
                None if changes.is_none() => ("epoch_millis", true),
                None => (
                    if is_millis { "epoch_millis" } else { "epoch_micros" },
                    number == 0.0 || connector.is_some(),
                ),
            }
        }
        _ => return None,
    })
}
