//! Dates, times and durations in ISO 8601, whose meaning depends on no session setting.

use aftercommit_diagnostics::DatabaseKind::{self, MySql, Postgres, Sqlite};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use super::{at_most, mismatch, needs_text, notation, text};
use crate::datum::Datum;
use crate::table::{Column, Kind};

const SECOND: i128 = 1_000_000_000;
const MINUTE: i128 = 60 * SECOND;
const HOUR: i128 = 60 * MINUTE;
const DAY: i128 = 24 * HOUR;

const TIMESTAMP_LENGTH: usize = "1970-01-01T00:00:00.000000000Z".len();

/// The days of 400 years, after which the calendar repeats.
const CYCLE: i128 = 146_097;

pub(super) fn encode(datum: Datum, column: &Column, database: DatabaseKind) -> Result<String, String> {
    let datum = match datum {
        Datum::Text(value) => parse(&value).unwrap_or(Datum::Text(value)),
        other => other,
    };
    let (nanos, has_date) = match datum {
        Datum::Date(days) => (i128::from(days) * DAY, true),
        Datum::Timestamp(nanos) | Datum::Instant(nanos) => (nanos, true),
        Datum::Time(nanos) => (nanos, false),
        Datum::Duration(micros) => (i128::from(micros) * 1000, false),
        Datum::Text(_) | Datum::Infinity { .. } if database == Sqlite => {
            return text(notation(datum), column, database);
        }
        Datum::Infinity { .. } if database == Postgres => return Ok(notation(datum)),
        Datum::Text(value) if column.kind == Kind::Interval && value.starts_with('P') => {
            return interval(value, column);
        }
        _ => return Err(mismatch(&datum)),
    };
    let (value, digits) = match (column.kind, has_date) {
        (Kind::Interval, false) if database == Sqlite => return Ok(duration(nanos)),
        (Kind::Interval, false) => return interval(duration(nanos), column),
        (Kind::Time { digits }, false) => match database {
            Postgres if !(0..=DAY).contains(&nanos) => return Err(mismatch(&datum)),
            MySql if nanos.abs() >= 839 * HOUR => return Err(mismatch(&datum)),
            _ => (clock(nanos, 0), digits),
        },
        (Kind::Date, true) if nanos % DAY == 0 => (date(nanos / DAY), None),
        (Kind::Timestamp { digits }, true) => (timestamp(nanos, false), digits),
        // MySQL's statements run in UTC.
        (Kind::Instant { digits }, true) => (timestamp(nanos, database != MySql), digits),
        _ => return Err(mismatch(&datum)),
    };
    check_fraction(&value, digits)?;
    let (year, ..) = civil(nanos.div_euclid(DAY));
    match database {
        MySql if !(0..=9999).contains(&year) => Err(needs_text("the year is not between 0 and 9999")),
        Postgres if year < 1 => {
            let rest = value[1..].trim_start_matches(|it: char| it.is_ascii_digit());
            Ok(format!("{:04}{rest} BC", 1 - year))
        }
        _ => Ok(value),
    }
}

/// For PostgreSQL's `timetz`, which would give a time without an offset the session's.
pub(super) fn with_zone(datum: Datum, column: &Column) -> Result<String, String> {
    if !matches!(datum, Datum::Text(_) | Datum::Time(0..=DAY)) {
        return Err(mismatch(&datum));
    }
    let value = notation(datum);
    check_fraction(&value, column.size().or(Some(6)))?;
    Ok(if value.contains(['Z', '+', '-']) { value } else { value + "Z" })
}

/// The databases read many more notations, but they may drop a part or depend on the session.
fn parse(value: &str) -> Option<Datum> {
    check_fraction(value, Some(9)).ok()?;
    let value = value.replacen(' ', "T", 1);
    let local = value.trim_end_matches('Z');
    let read =
        |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok().map(OffsetDateTime::unix_timestamp_nanos);
    let nanos =
        read(&value).or_else(|| read(&format!("{local}Z"))).or_else(|| read(&format!("{local}T00:00:00Z")));
    nanos.map(Datum::Instant).or_else(|| read(&format!("1970-01-01T{local}Z")).map(Datum::Time))
}

fn check_fraction(value: &str, digits: Option<u8>) -> Result<(), String> {
    let after_point = value.rsplit_once('.').unwrap_or_default().1;
    let fraction = after_point.split(|it: char| !it.is_ascii_digit()).next().unwrap_or_default();
    match fraction.trim_end_matches('0').len() {
        7.. if digits.is_some_and(|digits| digits <= 6) => {
            Err(needs_text("the value is more precise than a microsecond"))
        }
        count => at_most(count, digits.map(usize::from), "fractional digits"),
    }
}

/// A type such as `interval day` discards the smaller units.
fn interval(value: String, column: &Column) -> Result<String, String> {
    check_fraction(&value, column.size().or(Some(6)))?;
    let (date, time) = value.split_once('T').unwrap_or((&value, ""));
    let has_more = |part: &str, kept: &[char]| {
        part.split_inclusive(char::is_alphabetic).any(|amount| {
            amount.contains(|it| matches!(it, '1'..='9')) && (amount.contains('.') || !amount.ends_with(kept))
        })
    };
    let is_truncated = match column.data_type.trim_end_matches("[]").rsplit(' ').next() {
        Some("year") => has_more(date, &['Y']) || has_more(time, &[]),
        Some("month") => has_more(date, &['Y', 'M']) || has_more(time, &[]),
        Some("day") => has_more(time, &[]),
        Some("hour") => has_more(time, &['H']),
        Some("minute") => has_more(time, &['H', 'M']),
        _ => false,
    };
    if is_truncated {
        return Err("the column would discard the smaller units; change its type to interval".to_owned());
    }
    Ok(value)
}

/// The year, month and day, also beyond the range of the `time` crate. Year 0 is 1 BC.
fn civil(days: i128) -> (i128, u8, u8) {
    let cycles = days.div_euclid(CYCLE);
    let date =
        OffsetDateTime::UNIX_EPOCH.date().saturating_add(Duration::days((days - cycles * CYCLE) as i64));
    let (year, month, day) = date.to_calendar_date();
    (i128::from(year) + cycles * 400, month.into(), day)
}

pub(super) fn date(days: i128) -> String {
    let (year, month, day) = civil(days);
    let mut text = String::with_capacity(TIMESTAMP_LENGTH);
    push(&mut text, sign(year), year.unsigned_abs(), 4);
    push(&mut text, "-", month, 2);
    push(&mut text, "-", day, 2);
    text
}

pub(super) fn clock(nanos: i128, min_digits: usize) -> String {
    with_clock(String::with_capacity(TIMESTAMP_LENGTH), nanos, min_digits)
}

fn with_clock(mut text: String, nanos: i128, min_digits: usize) -> String {
    let seconds = (nanos % HOUR).unsigned_abs() as u64 / SECOND as u64;
    push(&mut text, sign(nanos), (nanos / HOUR).unsigned_abs(), 2);
    push(&mut text, ":", seconds / 60, 2);
    push(&mut text, ":", seconds % 60, 2);
    with_fraction(text, nanos, min_digits)
}

pub(super) fn timestamp(nanos: i128, is_utc: bool) -> String {
    // With a suffix, only fractions of equal length sort correctly as text.
    let (min_digits, zone) = if is_utc { (6, "Z") } else { (0, "") };
    let days = nanos.div_euclid(DAY);
    with_clock(date(days) + "T", nanos - days * DAY, min_digits) + zone
}

pub(super) fn duration(nanos: i128) -> String {
    let (days, hours, minutes, rest) = (nanos / DAY, nanos / HOUR % 24, nanos / MINUTE % 60, nanos % MINUTE);
    with_fraction(format!("P{days}DT{hours}H{minutes}M{}{}", sign(rest), rest.abs() / SECOND), rest, 0) + "S"
}

fn with_fraction(mut text: String, nanos: i128, min_digits: usize) -> String {
    let point = text.len();
    push(&mut text, ".", (nanos % SECOND).unsigned_abs() as u32, 9);
    let digits = text[point + 1..].trim_end_matches('0').len().max(min_digits);
    text.truncate(if digits == 0 { point } else { point + 1 + digits });
    text
}

/// Appends a number with leading zeros, at a fraction of the cost of `format!`.
fn push(text: &mut String, prefix: &str, number: impl itoa::Integer, width: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    text.extend(prefix.chars().chain((digits.len()..width).map(|_| '0')));
    text.push_str(digits);
}

const fn sign(number: i128) -> &'static str {
    if number < 0 { "-" } else { "" }
}
