//! Dates, times and intervals in each `time.precision.mode`: counted in a unit, in ISO 8601, or structured.

use aftercommit_mapping::json::object::Object;
use aftercommit_mapping::schema::{Temporal, Type};
use aftercommit_mapping::{NANOS_PER_DAY, nanoseconds, scaled};

use crate::datum::Datum;
use crate::table::Kind;

pub(super) const SECOND: i128 = 1_000_000_000;
/// The JDBC driver's marks for `infinity` and `-infinity`. Debezium takes them as microseconds, then converts them to its unit.
const INFINITIES: [i128; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];

pub(super) fn is_infinite(count: &str, digits: u8) -> bool {
    matches!(counted(count, Type::Timestamp(digits)), Some(Datum::Infinity { .. }))
}

pub(super) fn counted(count: &str, value_type: Type) -> Option<Datum> {
    let integer = count.parse::<i64>().ok();
    let is_mark =
        integer.is_some_and(|it| matches!(it, i64::MIN | i64::MAX) || INFINITIES.contains(&it.into()));
    let nanos = |digits: u8| match integer {
        Some(integer) => Some(i128::from(integer) * 10_i128.pow((9 - digits).into())),
        None => nanoseconds(count, digits).filter(|nanos| i64::try_from(nanos / SECOND).is_ok()),
    };
    Some(match value_type {
        Type::Date => date(count.parse::<i32>().ok()?.into()),
        Type::Time(digits) => Datum::Time(nanos(digits)?),
        Type::Timestamp(_) | Type::Instant(_) if is_mark => Datum::Infinity { is_negative: integer? < 0 },
        Type::Timestamp(digits) => timestamp(nanos(digits)?),
        Type::Instant(digits) => Datum::Instant(nanos(digits)?),
        Type::Duration(digits) => {
            Datum::Duration((nanos(digits).filter(|nanos| nanos % 1000 == 0)? / 1000).try_into().ok()?)
        }
        _ => return None,
    })
}

/// Debezium writes an infinite date as one that is millions of years outside PostgreSQL's range. The first is the log's.
/// The others are a snapshot's: the driver's mark in the connector's time zone, cut to 32 bits unless it is written as text.
const fn date(days: i64) -> Datum {
    match days {
        -2_147_472_692 | -622_191_234..=-622_191_233 | 106_751_991_166..=106_751_991_167 => {
            Datum::Infinity { is_negative: false }
        }
        -2_147_472_691 | -625_821_272..=-625_821_271 | 106_748_361_128..=106_748_361_129 => {
            Datum::Infinity { is_negative: true }
        }
        _ => Datum::Date(days),
    }
}

fn timestamp(nanos: i128) -> Datum {
    if INFINITIES.contains(&(nanos / 1000)) {
        Datum::Infinity { is_negative: nanos < 0 }
    } else {
        Datum::Timestamp(nanos)
    }
}

/// Unlike in RFC 3339, a year may have a sign and more digits. Debezium also appends `Z` to values without a zone.
pub(super) fn iso(text: &str, temporal: Temporal) -> Option<Datum> {
    let local = text.strip_suffix('Z').unwrap_or(text);
    Some(match temporal {
        Temporal::ZonedTime => Datum::Text(text.to_owned()),
        Temporal::Interval => Datum::Text(iso_interval(text).unwrap_or_else(|| text.to_owned())),
        Temporal::Time => Datum::Time(iso_clock(local)?),
        _ if matches!(text, "infinity" | "-infinity") => Datum::Infinity { is_negative: text != "infinity" },
        Temporal::Date => date(iso_days(local)?),
        Temporal::Timestamp | Temporal::Instant => {
            let (day, time) = text.split_once(['T', ' '])?;
            let (clock, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
            let nanos = i128::from(iso_days(day)?) * NANOS_PER_DAY + iso_clock(clock)?;
            match zone.split_at(zone.len().min(1)) {
                ("" | "Z", "") if temporal == Temporal::Timestamp => timestamp(nanos),
                ("Z", "") => Datum::Instant(nanos),
                ("+", offset) => Datum::Instant(nanos - iso_clock(offset)?),
                ("-", offset) => Datum::Instant(nanos + iso_clock(offset)?),
                _ => return None,
            }
        }
    })
}

/// `None` if the seconds need no correction.
fn iso_interval(text: &str) -> Option<String> {
    let (rest, seconds) = text.strip_suffix('S')?.rsplit_once('M')?;
    let nanos = nanoseconds(seconds, 0).filter(|nanos| nanos % 1000 != 0)?;
    Some(format!("{rest}M{}S", interval_seconds(nanos)))
}

/// Debezium passes an interval's microseconds through a float and cuts it to 9 digits, so 0.3 can arrive as 0.299999999.
fn interval_seconds(nanos: i128) -> String {
    let lost = if (nanos % 1000).abs() == 999 { nanos.signum() } else { 0 };
    scaled(&(nanos + lost).to_string(), 9)
}

fn iso_days(text: &str) -> Option<i64> {
    let (rest, day) = text.rsplit_once('-')?;
    let (year, month) = rest.rsplit_once('-')?;
    days(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?)
}

fn iso_clock(text: &str) -> Option<i128> {
    let mut parts = text.splitn(3, ':');
    let hours = parts.next().filter(|it| it.len() == 2)?.parse::<u8>().ok().filter(|it| *it <= 24)?;
    let minutes = parts.next().unwrap_or("0").parse::<u8>().ok().filter(|it| *it < 60)?;
    let nanos = nanoseconds(parts.next().unwrap_or("0"), 0).filter(|it| (0..60 * SECOND).contains(it))?;
    Some((i128::from(hours) * 60 + i128::from(minutes)) * 60 * SECOND + nanos)
}

/// The calendar repeats every 400 years, which extends the range of the `time` crate.
fn days(year: i32, month: u8, day: u8) -> Option<i64> {
    let date = time::Date::from_calendar_date(year.rem_euclid(400), month.try_into().ok()?, day).ok()?;
    Some(
        (date - time::OffsetDateTime::UNIX_EPOCH.date()).whole_days()
            + i64::from(year.div_euclid(400)) * 146_097,
    )
}

pub(super) fn structured(value: &Object<'_>, temporal: Temporal, column: Kind) -> Option<Datum> {
    match value.text("specialValue").as_deref() {
        Some("POSITIVE_INFINITY") => return Some(Datum::Infinity { is_negative: false }),
        Some("NEGATIVE_INFINITY") => return Some(Datum::Infinity { is_negative: true }),
        _ => {}
    }
    let part = |name| value.number::<i64>(name).map(i128::from);
    let sum = |[hours, minutes, seconds]: [&'static str; 3]| {
        Some(((part(hours)? * 60 + part(minutes)?) * 60 + part(seconds)?) * SECOND + part("nanos")?)
    };
    let clock = || sum(["hour", "minute", "second"]);
    let days = || days(value.number("year")?, value.number("month")?, value.number("day")?);
    let local = || Some(i128::from(days()?) * NANOS_PER_DAY + clock()?);
    // Without a schema, `temporal` is the column's. The components show an interval or an offset.
    if let Some(nanos) = sum(["hours", "minutes", "seconds"]) {
        return Some(match (part("years")?, part("months")?, part("days")?, column) {
            // MySQL's TIME.
            (0, 0, 0, Kind::Time { .. }) => Datum::Time(nanos),
            (years, months, days, _) => {
                let (hours, seconds) = (nanos / (3600 * SECOND), nanos % (3600 * SECOND));
                Datum::Text(format!("P{years}Y{months}M{days}DT{hours}H{}S", interval_seconds(seconds)))
            }
        });
    }
    Some(match (temporal, part("offsetSeconds")) {
        (Temporal::Date, None) if clock().is_none() => Datum::Date(days()?),
        (Temporal::Time, None) if days().is_none() => Datum::Time(clock()?),
        (Temporal::ZonedTime, Some(offset)) => {
            let hms =
                |seconds: i128| format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
            let sign = if offset < 0 { '-' } else { '+' };
            Datum::Text(format!(
                "{}.{:09}{sign}{}",
                hms(clock()? / SECOND),
                part("nanos")?,
                hms(offset.abs())
            ))
        }
        (_, Some(offset)) => Datum::Instant(local()? - offset * SECOND),
        (_, None) => Datum::Timestamp(local()?),
    })
}
