//! Numbers and booleans. A floating-point number stands for the shortest decimal that identifies it.

use std::fmt;
use std::ops::Range;

use aftercommit_diagnostics::DatabaseKind::{self, MySql, Postgres, Sqlite};

use super::{at_most, mismatch, needs_text};
use crate::datum::Datum;
use crate::table::{Column, Kind};

/// The most digits that any database stores before the point.
const MAX_DIGITS: u64 = 131_072;

/// `digits` × 10^`exponent`. The digits neither begin nor end with a zero, so equal numbers compare as equal.
#[derive(Default, PartialEq)]
pub(crate) struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
        if !is_digits(&all) || !is_digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent)) {
            return None;
        }
        let shift = whole.len() as i64 - all.trim_end_matches('0').len() as i64;
        let exponent = i64::from(exponent.parse().unwrap_or(i32::MAX)) + shift;
        Some(match all.trim_matches('0') {
            "" => Self::default(),
            digits => Self { is_negative: text.starts_with('-'), digits: digits.to_owned(), exponent },
        })
    }

    /// `None` if no database stores it, and its digits could exhaust the memory.
    pub(crate) fn bounded(self) -> Option<Self> {
        (self.exponent.unsigned_abs() <= MAX_DIGITS).then_some(self)
    }

    fn equals(&self, float: impl fmt::LowerExp) -> bool {
        Self::parse(&format!("{float:e}")).as_ref() == Some(self)
    }

    /// The number of digits before the point; negative if zeros follow the point.
    const fn magnitude(&self) -> i64 {
        self.digits.len() as i64 + self.exponent
    }

    fn check(&self, precision: Option<i64>, scale: Option<i32>) -> Result<(), String> {
        let Some(scale) = scale.map(i64::from).filter(|_| !self.digits.is_empty()) else { return Ok(()) };
        if -self.exponent > scale {
            return Err(format!(
                "the value has the scale {}, and would be rounded; widen the column",
                -self.exponent
            ));
        }
        at_most((self.magnitude() + scale) as usize, precision.map(|it| it as usize), "digits at this scale")
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, digits) = (if self.is_negative { "-" } else { "" }, &self.digits);
        let zeros = |count: i64| "0".repeat(count.unsigned_abs() as usize);
        match self.magnitude() {
            _ if digits.is_empty() => f.write_str("0"),
            _ if self.exponent >= 0 => write!(f, "{sign}{digits}{}", zeros(self.exponent)),
            point @ 1.. => write!(f, "{sign}{}.{}", &digits[..point as usize], &digits[point as usize..]),
            point => write!(f, "{sign}0.{}{digits}", zeros(point)),
        }
    }
}

/// Unlike `Display`, `Debug` uses an exponent for very large and small numbers.
pub(super) fn float(value: impl fmt::Debug) -> String {
    format!("{value:?}").replace("inf", "Infinity")
}

pub(super) fn encode(datum: Datum, column: &Column, database: DatabaseKind) -> Result<String, String> {
    let is_canonical =
        |text: &str| !text.starts_with('0') && text.len() < 20 && text.bytes().all(|it| it.is_ascii_digit());
    match (column.kind, datum) {
        (Kind::Integer, Datum::Number(text)) if is_canonical(&text) => integer(text, column, database),
        (Kind::Boolean, Datum::Boolean(value)) => Ok(u8::from(value).to_string()),
        (_, datum) => convert(&datum, column, database),
    }
}

fn convert(datum: &Datum, column: &Column, database: DatabaseKind) -> Result<String, String> {
    let text = match datum {
        Datum::Number(text) | Datum::Text(text) => text.clone(),
        Datum::Boolean(value) => u8::from(*value).to_string(),
        Datum::Float(value) => float(value),
        Datum::Double(value) => float(value),
        Datum::Duration(micros) => micros.to_string(),
        Datum::Bits(bits) => u128::from_str_radix(bits, 2).map_err(|_| mismatch(datum))?.to_string(),
        _ => return Err(mismatch(datum)),
    };
    let Some(number) = Decimal::parse(&text).and_then(Decimal::bounded) else {
        let may_be_special =
            !matches!(column.kind, Kind::Integer | Kind::Boolean) && column.family != "money";
        return match (text.as_str(), database) {
            ("NaN", Postgres) | ("Infinity" | "-Infinity", Postgres | Sqlite) if may_be_special => Ok(text),
            ("NaN" | "Infinity" | "-Infinity", _) => Err(needs_text("the value is not a finite number")),
            _ => Err(mismatch(datum)),
        };
    };
    let plain = number.to_string();
    // Outside a key, trailing zeros and the sign of zero are kept.
    let text = if column.is_key { &plain } else { &text };
    match column.kind {
        Kind::Boolean if plain == "0" || plain == "1" => Ok(plain),
        Kind::Boolean if database != Sqlite => Err(mismatch(datum)),
        Kind::Integer => number.check(None, Some(0)).and_then(|()| integer(plain, column, database)),
        Kind::Decimal { scale } if database != Sqlite => {
            number.check(column.size(), scale)?;
            Ok(if scale.is_some() { plain } else { text.clone() })
        }
        kind if kind != Kind::Double && database == Sqlite && plain.parse::<i64>().is_ok() => Ok(plain),
        kind => {
            if database == MySql {
                let scale = column.modifiers.get(1).copied();
                let shown = scale.and_then(|scale| shown_by_mysql(text.parse().ok()?, kind, scale));
                shown.as_ref().unwrap_or(&number).check(column.size(), scale)?;
            }
            if kind != Kind::Float {
                let value = text.parse::<f64>().ok().filter(|value| number.equals(value));
                return value
                    .map(float)
                    .ok_or_else(|| needs_text("the column would round the value to a double"));
            }
            let value =
                text.parse::<f32>().ok().filter(|it| number.equals(it) || number.equals(f64::from(*it)));
            // MySQL reads a double first, so it would round twice.
            let value =
                value.map(|value| if database == MySql { float(f64::from(value)) } else { float(value) });
            value.ok_or_else(|| "the value would be rounded to single precision; widen the column".to_owned())
        }
    }
}

/// The decimal that `FLOAT(M,D)` or `DOUBLE(M,D)` stores as exactly this value, if there is one. MySQL rounds only the fraction, in
/// binary, so it stores 1.14 as 1.1400000000000001.
fn shown_by_mysql(value: f64, kind: Kind, scale: i32) -> Option<Decimal> {
    let (whole, factor) = (value.floor(), 10_f64.powi(scale));
    let rounded = whole + ((value - whole) * factor).round_ties_even() / factor;
    let stored = if kind == Kind::Float { f64::from(rounded as f32) } else { rounded };
    let digits = usize::try_from(scale).ok()?;
    Decimal::parse(&format!("{value:.digits$}")).filter(|_| stored.to_bits() == value.to_bits())
}

pub(crate) fn integer_range(column: &Column, database: DatabaseKind) -> Range<i128> {
    let bits = |count: u8| match 1_i128 << count {
        size if database == MySql && column.mentions(&["unsigned"]) => 0..size,
        size => -size / 2..size / 2,
    };
    match column.family.as_str() {
        _ if database == Sqlite => bits(64),
        "year" => 1901..2156,
        "tinyint" => bits(8),
        "smallint" => bits(16),
        "mediumint" => bits(24),
        "int" | "integer" => bits(32),
        _ => bits(64),
    }
}

fn integer(text: String, column: &Column, database: DatabaseKind) -> Result<String, String> {
    // MySQL reads one or two digits as a year near 2000.
    if database == MySql && column.family == "year" && text == "0" {
        return Ok("0000".to_owned());
    }
    let range = integer_range(column, database);
    if text.parse::<i128>().is_ok_and(|value| range.contains(&value)) {
        return Ok(text);
    }
    Err(format!("the value is not between {} and {}; widen the column", range.start, range.end - 1))
}
