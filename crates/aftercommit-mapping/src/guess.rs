//! Whether a value supports the type that `init` has guessed for it.

use super::reader::Found;
use crate::parameter::{Encoding, Kind};

/// A day in milliseconds. A larger time of day must be in microseconds.
pub const MILLIS_PER_DAY: f64 = 86_400_000.0;

/// Whether an epoch time shows that it has this unit, of which a second has 10 to the power of `digits`.
///
/// It does between the years 1653 and 2286, except from 1961 to 1978, where every time of the next coarser unit would fall. The last
/// day of 9999 is a usual mark for "never".
#[must_use]
pub fn shows_unit(number: f64, digits: u8) -> bool {
    let seconds = number / 10_f64.powi(digits.into());
    (2.6e8..1e10).contains(&seconds.abs()) || (253_402_214_400.0..=253_402_300_800.0).contains(&seconds)
}

/// Whether the value could as well have another unit or encoding. Zero is the same in every unit.
pub(super) fn is_doubtful(found: &Found<'_>, kind: Kind, encoding: Option<Encoding>) -> bool {
    let Some(number) = found.text().and_then(|text| text.parse::<f64>().ok()) else { return false };
    match encoding {
        Some(Encoding::Epoch(digits)) => number != 0.0 && !shows_unit(number, digits),
        Some(Encoding::TimeOfDay(digits)) => digits > 3 && number != 0.0 && number <= MILLIS_PER_DAY,
        Some(Encoding::ConnectDecimal { .. }) => !found.is_number(),
        None => kind == Kind::Text,
        Some(_) => false,
    }
}
