//! Reads a value from the text in which a database prints it, or in which a mirror stores it in a column of another type.
//!
//! Equal values give equal results, whatever their notation.

use std::collections::BTreeMap;

use aftercommit_mapping::json::object::{Object, items, text};
use aftercommit_mapping::schema::Temporal;
use aftercommit_mapping::{NANOS_PER_DAY, nanoseconds};

use super::temporal::{self, SECOND};
use super::{MAX_DEPTH, number};
use crate::datum::Datum;
use crate::encode::{BYTES, Decimal};
use crate::table::Kind;

/// `None` if the text is no such value, or if text is all that is known about the kind.
pub(crate) fn scalar(text: &str, kind: Kind) -> Option<Datum> {
    let numeral = match text {
        "t" | "true" => "1",
        "f" | "false" => "0",
        "POSITIVE_INFINITY" => "inf",
        "NEGATIVE_INFINITY" => "-inf",
        _ => text,
    };
    Some(match kind {
        Kind::Boolean => Datum::Boolean(["0", "1"].iter().position(|digit| *digit == numeral)? == 1),
        Kind::Integer | Kind::Decimal { .. } => match Decimal::parse(numeral) {
            Some(decimal) => Datum::Number(decimal.bounded()?.to_string()),
            None => number(text).or_else(|| numeral.parse().ok().map(Datum::Double))?,
        },
        // The sum has no negative zero.
        Kind::Float => Datum::Float(numeral.parse::<f32>().ok()? + 0.0),
        Kind::Double => Datum::Double(numeral.parse::<f64>().ok()? + 0.0),
        Kind::Json => Datum::Text(json(text, 0)?),
        Kind::Bytes => Datum::Bytes(hex::decode(text.strip_prefix(BYTES)?).ok()?),
        Kind::Bits { length } => Datum::Bits(format!("{numeral:0>0$}", length.unwrap_or(0) as usize)),
        Kind::Date | Kind::Timestamp { .. } | Kind::Instant { .. } => point_in_time(text, kind)?,
        Kind::Time { .. } => Datum::Time(duration(text).filter(|(months, _)| *months == 0)?.1),
        Kind::Interval => match duration(text)? {
            (0, nanos) => Datum::Duration((nanos / 1000).try_into().ok()?),
            (months, nanos) => Datum::Text(format!("{months} months and {nanos} ns")),
        },
        Kind::Text | Kind::Other => return None,
    })
}

/// Without whitespace or repeated keys, with sorted keys, and with one notation for each string and number.
fn json(document: &str, depth: usize) -> Option<String> {
    let document = document.trim_ascii();
    let child = |json_text| json(json_text, depth + 1);
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    Some(match document.as_bytes().first()? {
        _ if depth > 4 * MAX_DEPTH => document.to_owned(),
        b'{' => {
            let members = BTreeMap::from_iter(Object::parse(document).ok()?.members);
            let members =
                members.iter().map(|(name, value)| Some(format!("{}:{}", quoted(name), child(value)?)));
            format!("{{{}}}", members.collect::<Option<Vec<_>>>()?.join(","))
        }
        b'[' => {
            format!("[{}]", items(document)?.into_iter().map(child).collect::<Option<Vec<_>>>()?.join(","))
        }
        b'"' => quoted(&text(document)?),
        _ => Decimal::parse(document)
            .and_then(Decimal::bounded)
            .map_or_else(|| document.to_owned(), |it| it.to_string()),
    })
}

fn point_in_time(text: &str, kind: Kind) -> Option<Datum> {
    let iso = match text.strip_suffix(" BC").and_then(|text| text.split_once('-')) {
        Some((year, rest)) => format!("{}-{rest}", 1 - year.parse::<i64>().ok()?),
        None => text.to_owned(),
    };
    let nanos =
        match temporal::iso(&iso, Temporal::Timestamp).or_else(|| temporal::iso(&iso, Temporal::Date))? {
            Datum::Date(days) => i128::from(days) * NANOS_PER_DAY,
            Datum::Timestamp(nanos) | Datum::Instant(nanos) => nanos,
            infinity => return Some(infinity),
        };
    Some(match kind {
        Kind::Date if nanos % NANOS_PER_DAY == 0 => Datum::Date((nanos / NANOS_PER_DAY).try_into().ok()?),
        Kind::Instant { .. } => Datum::Instant(nanos),
        _ => Datum::Timestamp(nanos),
    })
}

/// The months and nanoseconds in ISO 8601's notation, in `H:M:S`, or in a number of microseconds. A day has 24 hours.
fn duration(text: &str) -> Option<(i128, i128)> {
    let amount = |digits: &str| digits.parse::<i64>().ok().map(i128::from);
    let Some(period) = text.strip_prefix('P') else {
        let parts = Vec::from_iter(text.trim_start_matches('-').split(':'));
        let [hours, minutes, seconds] = parts[..] else { return Some((0, amount(text)? * 1000)) };
        let nanos =
            ((amount(hours)? * 60 + amount(minutes)?) * 60 * SECOND).checked_add(nanoseconds(seconds, 0)?)?;
        return Some((0, if text.starts_with('-') { -nanos } else { nanos }));
    };
    let mut months = 0;
    let mut nanos = 0_i128;
    let mut is_time = false;
    for part in period.split_inclusive(|it: char| it.is_ascii_alphabetic()) {
        let (digits, unit) = part.split_at_checked(part.len() - 1)?;
        match (unit, is_time) {
            ("T", false) => is_time = true,
            ("Y", false) => months += amount(digits)? * 12,
            ("M", false) => months += amount(digits)?,
            ("D", false) => nanos = nanos.checked_add(amount(digits)? * NANOS_PER_DAY)?,
            ("H", true) => nanos = nanos.checked_add(amount(digits)? * 3600 * SECOND)?,
            ("M", true) => nanos = nanos.checked_add(amount(digits)? * 60 * SECOND)?,
            ("S", true) => nanos = nanos.checked_add(nanoseconds(digits, 0)?)?,
            _ => return None,
        }
    }
    Some((months, nanos))
}

/// Reads an array in JSON. `element` reads the text of each value.
pub(crate) fn json_array(json: &str, element: &impl Fn(&str) -> Datum, depth: usize) -> Option<Datum> {
    let item = |json: &str| match json {
        "null" => Some(Datum::Null),
        _ if json.starts_with('[') && depth < MAX_DEPTH => json_array(json, element, depth + 1),
        _ => Some(element(&text(json)?)),
    };
    items(json)?.into_iter().map(item).collect::<Option<_>>().map(Datum::Array)
}

/// Like [`json_array`], in PostgreSQL's notation. `None` also if the array states its bounds, which no other notation has.
pub(crate) fn postgres_array(literal: &str, element: &impl Fn(&str) -> Datum) -> Option<Datum> {
    let mut open: Vec<Vec<Datum>> = Vec::new();
    let mut characters = literal.chars().peekable();
    while let Some(first) = characters.next() {
        let mut word = String::new();
        let value = match first {
            ',' => continue,
            '{' => {
                open.push(Vec::new());
                continue;
            }
            '}' if open.len() == 1 => return open.pop().map(Datum::Array),
            '}' => Datum::Array(open.pop()?),
            '"' => loop {
                match characters.next()? {
                    '"' => break element(&word),
                    '\\' => word.push(characters.next()?),
                    other => word.push(other),
                }
            },
            _ => {
                word.push(first);
                word.extend(std::iter::from_fn(|| characters.next_if(|it| !matches!(it, ',' | '}'))));
                if word == "NULL" { Datum::Null } else { element(&word) }
            }
        };
        open.last_mut()?.push(value);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LIMIT: Option<u8> = None;

    /// The texts of each group are equal, and differ from those of the kind's other groups.
    #[test]
    fn notations_are_equal_exactly_if_their_values_are() {
        let cases: [(Kind, &[&[&str]]); 9] = [
            (Kind::Boolean, &[&["t", "true", "1"], &["f", "0"]]),
            (
                Kind::Decimal { scale: None },
                &[&["1.50", "15e-1"], &["1.5000000000000000001"], &["NaN", "NAN"], &["Infinity", "inf"]],
            ),
            (Kind::Float, &[&["0.1", "0.10000000149011612"], &["0.10000001"], &["0", "-0.0"]]),
            (Kind::Double, &[&["1e23", "9.999999999999999e+22"], &["0.1"], &["0.10000000149011612"]]),
            (
                Kind::Json,
                &[
                    &[r#"{"b": 1, "a": [1.10, "\u00e9"], "b": 2}"#, r#"{"a":[1.1,"é"],"b":2}"#],
                    &["1"],
                    &["\"1\""],
                ],
            ),
            (Kind::Bits { length: Some(4) }, &[&["0001", "1", "true"], &["1000"]]),
            (
                Kind::Instant { digits: NO_LIMIT },
                &[
                    &["2026-03-29 00:30:00.5+00", "2026-03-29T00:30:00.500000Z", "2026-03-29 00:30:00.500"],
                    &["2026-03-29 00:30:00.500001+00"],
                    &["0044-03-15 00:00:00+00 BC", "-0043-03-15"],
                    &["0044-03-15"],
                    &["infinity"],
                ],
            ),
            (
                Kind::Time { digits: NO_LIMIT },
                &[&["-838:59:58.5", "PT-838H-59M-58.5S"], &["24:00:00"], &["00:00:00"]],
            ),
            (
                Kind::Interval,
                &[
                    &["P1Y-2M", "P0Y10M0DT0H0M0S"],
                    &["PT25H", "P1DT1H0M0S", "90000000000"],
                    &["P1M"],
                    &["P30D"],
                    &["PT-0.5S"],
                    &["PT0.5S"],
                ],
            ),
        ];
        for (kind, groups) in cases {
            let texts =
                groups.iter().enumerate().flat_map(|(group, texts)| texts.iter().map(move |it| (group, *it)));
            let read = Vec::from_iter(
                texts.map(|(group, text)| (group, text, format!("{:?}", scalar(text, kind).unwrap()))),
            );
            for (a, b) in read.iter().flat_map(|a| read.iter().map(move |b| (a, b))) {
                assert_eq!(a.2 == b.2, a.0 == b.0, "{a:?} and {b:?}");
            }
        }
        assert_eq!(scalar("0000-00-00", Kind::Date), None);
    }

    #[test]
    fn arrays_keep_their_dimensions_and_nulls() {
        let element = |text: &str| Datum::Text(text.to_owned());
        let literal = postgres_array(r#"{{a,NULL},{"NULL","b,\"}\\"}}"#, &element);
        assert!(literal.is_some());
        assert_eq!(literal, json_array(r#"[["a",null],["NULL","b,\"}\\"]]"#, &element, 0));
        assert_eq!(postgres_array("{}", &element), Some(Datum::Array(Vec::new())));
        assert_eq!(postgres_array("[0:0]={a}", &element), None);
    }
}
