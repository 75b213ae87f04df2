//! Guesses the unit of a date or time that is sent as a number, without a schema.

use aftercommit_mapping::guess::{MILLIS_PER_DAY, shows_unit};

use super::columns::Column;

const EPOCHS: [(&str, u8); 4] =
    [("epoch_seconds", 0), ("epoch_millis", 3), ("epoch_micros", 6), ("epoch_nanos", 9)];

/// The parameter's type, and whether the sample leaves it unconfirmed. `None` if the column takes no such number.
pub(super) fn of_time(column: &Column, number: f64) -> Option<(&'static str, bool)> {
    Some(match column.base_type() {
        _ if column.data_type.ends_with("[]") => return None,
        "time" => ("time_micros", number <= MILLIS_PER_DAY),
        "date" if number.abs() < 1e7 => ("epoch_days", false),
        "date" | "timestamp" | "datetime" => {
            let shown = EPOCHS.iter().find(|(_, digits)| shows_unit(number, *digits));
            shown.map_or(("epoch_millis", true), |(kind, _)| (*kind, false))
        }
        _ => return None,
    })
}
