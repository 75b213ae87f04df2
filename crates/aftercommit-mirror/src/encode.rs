//! Writes a value as the text from which a column stores it exactly.
//!
//! Every database rounds, pads or replaces some values without an error. Those are refused here.

mod number;
#[cfg(test)]
mod tests;
mod times;

use aftercommit_diagnostics::DatabaseKind::{self, MySql, Postgres, Sqlite};
use serde_json::value::RawValue;

pub(super) use self::number::{Decimal, integer_range};
use super::datum::Datum;
use super::table::{Affinity, Column, Kind};

/// Precedes bytes, which are in hexadecimal.
pub(super) const BYTES: &str = "\\x";

/// SQLite: precedes text that would otherwise be bound as a number or as bytes.
pub(super) const TEXT: char = '\'';

/// `None` is NULL. Equal values of a key column give equal text. An error has the reason and the fix, and never the value.
pub(crate) fn encode(
    datum: Datum,
    column: &Column,
    database: DatabaseKind,
) -> Result<Option<String>, String> {
    let text = match datum {
        // No change of the table would make a NULL key valid, so the caller refuses that event.
        Datum::Null if column.is_nullable || column.is_key => return Ok(None),
        Datum::Null => Err("the value is NULL; allow NULL in the column".to_owned()),
        Datum::Array(elements) if column.is_array => array(elements, column),
        Datum::Text(literal)
            if column.is_array && column.kind == Kind::Other && column.modifiers.is_empty() =>
        {
            Ok(literal)
        }
        other if column.is_array => Err(mismatch(&other)),
        other => scalar(other, column, database),
    };
    text.map(Some)
        .map_err(|error| if column.is_key { error } else { format!("{error}, or exclude the field") })
}

fn array(elements: Vec<Datum>, column: &Column) -> Result<String, String> {
    let elements = elements.into_iter().map(|element| match element {
        Datum::Null => Ok("NULL".to_owned()),
        Datum::Array(inner) => array(inner, column),
        other => {
            Ok(format!("\"{}\"", scalar(other, column, Postgres)?.replace('\\', "\\\\").replace('"', "\\\"")))
        }
    });
    let delimiter = if column.family == "box" { ";" } else { "," };
    Ok(format!("{{{}}}", elements.collect::<Result<Vec<_>, _>>()?.join(delimiter)))
}

fn scalar(datum: Datum, column: &Column, database: DatabaseKind) -> Result<String, String> {
    match (column.kind, datum) {
        (Kind::Integer | Kind::Decimal { .. } | Kind::Float | Kind::Double | Kind::Boolean, datum) => {
            number::encode(datum, column, database)
        }
        (
            Kind::Date | Kind::Time { .. } | Kind::Timestamp { .. } | Kind::Instant { .. } | Kind::Interval,
            datum,
        ) => times::encode(datum, column, database),
        (Kind::Bytes, Datum::Bytes(value)) => bytes(&value, column, database),
        (Kind::Bytes, Datum::Text(value)) => bytes(value.as_bytes(), column, database),
        (Kind::Bytes, other) => Err(mismatch(&other)),
        (Kind::Bits { length }, datum) => bits(datum, length, column, database),
        (Kind::Json, Datum::Text(value)) => document(value, column, database),
        (Kind::Json, other) => document(json(other), column, database),
        (Kind::Other, Datum::Bytes(value)) if database == Sqlite => Ok(hex(&value)),
        (
            Kind::Other,
            datum @ (Datum::Boolean(_) | Datum::Number(_) | Datum::Float(_) | Datum::Double(_)),
        ) if database == Sqlite => number::encode(datum, column, database),
        (Kind::Other, datum) if column.family == "time" => times::with_zone(datum, column),
        // A key must select its row after the original's scale has changed.
        (_, Datum::Number(value)) if column.is_key => {
            text(Decimal::parse(&value).map_or(value, |number| number.to_string()), column, database)
        }
        (Kind::Text | Kind::Other, datum) => text(notation(datum), column, database),
    }
}

fn text(mut value: String, column: &Column, database: DatabaseKind) -> Result<String, String> {
    if database == Sqlite {
        let is_converted = column.affinity() == Affinity::Numeric && Decimal::parse(value.trim()).is_some();
        if is_converted && !value.parse::<i64>().is_ok_and(|number| number.to_string() == value) {
            return Err(needs_text("SQLite would convert the text to a number"));
        }
        return Ok(sqlite_text(value, column));
    }
    if database == Postgres && value.contains('\0') {
        return Err(
            "PostgreSQL's text cannot contain a zero byte; change the column's type to bytea".to_owned()
        );
    }
    match column.family.as_str() {
        _ if column.is_padded() => value.truncate(value.trim_end_matches(' ').len()),
        "uuid" => value.make_ascii_lowercase(),
        "name" => at_most(value.len(), Some(63), "bytes")?,
        "\"char\"" => at_most(value.len(), Some(1), "bytes")?,
        "enum" | "set" if database == MySql => check_members(&value, column)?,
        _ if column.collation.as_ref().is_some_and(|name| name.starts_with("utf8")) => {
            at_most(value.len(), capacity(column), "bytes")?;
        }
        _ => at_most(value.chars().count(), capacity(column).filter(|_| database == MySql), "characters")?,
    }
    if column.kind == Kind::Text {
        at_most(value.chars().count(), column.size(), "characters")?;
    }
    Ok(value)
}

/// The size in bytes of MySQL's types that have no length.
fn capacity(column: &Column) -> Option<usize> {
    match column.family.as_str() {
        "tinytext" | "tinyblob" => Some(0xff),
        "text" | "blob" => Some(0xffff),
        "mediumtext" | "mediumblob" => Some(0xff_ffff),
        _ => None,
    }
}

/// Marks text as such where SQLite's column could also hold a number or bytes.
pub(super) fn sqlite_text(value: String, column: &Column) -> String {
    let is_ambiguous = || value.starts_with(TEXT) || value.starts_with(BYTES) || value.parse::<f64>().is_ok();
    if column.kind != Kind::Text && is_ambiguous() { format!("{TEXT}{value}") } else { value }
}

/// MySQL ignores the case of a member's name, and takes digits for a member's position.
fn check_members(value: &str, column: &Column) -> Result<(), String> {
    let (mut members, mut member, mut is_quoted) = (Vec::new(), String::new(), false);
    for character in column.data_type.chars().skip(column.family.len() + 1) {
        is_quoted ^= character == '\'';
        if is_quoted || character == '\'' {
            member.push(character);
        } else {
            members.push(std::mem::take(&mut member));
        }
    }
    let is_member = |name: &str| {
        let escapes = [('\\', "\\\\"), ('\'', "''"), ('\n', "\\n"), ('\r', "\\r"), ('\0', "\\0")];
        let name = escapes.iter().fold(name.to_owned(), |name, (from, to)| name.replace(*from, to));
        // The catalogue's character set may lack the supplementary characters.
        [name.replace(|it| it > '\u{ffff}', "?"), name]
            .iter()
            .any(|name| members.contains(&format!("'{name}'")))
    };
    let fits =
        if column.family == "set" { value.split_terminator(',').all(is_member) } else { is_member(value) };
    fits.then_some(())
        .ok_or_else(|| "the value is not a member of the column's type; add it there".to_owned())
}

fn bytes(value: &[u8], column: &Column, database: DatabaseKind) -> Result<String, String> {
    if database == MySql && column.mentions(&["binary", "blob"]) {
        at_most(value.len(), column.size().or_else(|| capacity(column)), "bytes")?;
        if column.family == "binary" && column.size() != Some(value.len()) {
            return Err("the column would pad the value with zeros; change its type to varbinary".to_owned());
        }
    }
    Ok(hex(value))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    format!("{BYTES}{}", hex::encode(bytes))
}

fn bits(
    datum: Datum,
    length: Option<u32>,
    column: &Column,
    database: DatabaseKind,
) -> Result<String, String> {
    let width = length.unwrap_or(0) as usize;
    let value = match datum {
        Datum::Bits(value) | Datum::Text(value) if value.bytes().all(|it| matches!(it, b'0' | b'1')) => value,
        Datum::Boolean(value) => u8::from(value).to_string(),
        Datum::Number(ref value) => {
            format!("{:0width$b}", value.parse::<u64>().map_err(|_| mismatch(&datum))?)
        }
        other => return Err(mismatch(&other)),
    };
    // MySQL's bits are a number, and PostgreSQL's a string.
    let value = if database == MySql { format!("{:0>width$}", value.trim_start_matches('0')) } else { value };
    at_most(value.len(), column.size(), "bits")?;
    if value.len() < width {
        return Err(format!(
            "the value has only {} bits; change the column's type to bit varying",
            value.len()
        ));
    }
    Ok(value)
}

fn document(value: String, column: &Column, database: DatabaseKind) -> Result<String, String> {
    if serde_json::from_str::<&RawValue>(&value).is_err() {
        return Err(needs_text("the value is not JSON"));
    }
    match database {
        Sqlite if Decimal::parse(value.trim()).is_some() => {
            number::encode(Datum::Text(value.trim().to_owned()), column, database)
        }
        _ => Ok(value),
    }
}

/// How a text column stores a value.
fn notation(datum: Datum) -> String {
    match datum {
        Datum::Null => "null".to_owned(),
        Datum::Boolean(value) => value.to_string(),
        Datum::Number(value) | Datum::Text(value) | Datum::Bits(value) => value,
        Datum::Float(value) => number::float(value),
        Datum::Double(value) => number::float(value),
        Datum::Bytes(value) => hex(&value),
        Datum::Date(days) => times::date(days.into()),
        Datum::Time(nanos) => times::clock(nanos, 0),
        Datum::Timestamp(nanos) => times::timestamp(nanos, false),
        Datum::Instant(nanos) => times::timestamp(nanos, true),
        Datum::Infinity { is_negative } => if is_negative { "-infinity" } else { "infinity" }.to_owned(),
        Datum::Duration(micros) => times::duration(i128::from(micros) * 1000),
        Datum::Array(elements) => format!("[{}]", Vec::from_iter(elements.into_iter().map(json)).join(",")),
    }
}

fn json(datum: Datum) -> String {
    let is_bare = match datum {
        Datum::Null | Datum::Boolean(_) | Datum::Number(_) | Datum::Array(_) => true,
        Datum::Float(value) => value.is_finite(),
        Datum::Double(value) => value.is_finite(),
        _ => false,
    };
    if is_bare { notation(datum) } else { serde_json::Value::String(notation(datum)).to_string() }
}

fn at_most(count: usize, maximum: Option<usize>, unit: &str) -> Result<(), String> {
    match maximum.filter(|maximum| count > *maximum) {
        Some(maximum) => {
            Err(format!("the value has {count} {unit}, and the column holds {maximum}; widen the column"))
        }
        None => Ok(()),
    }
}

fn needs_text(reason: &str) -> String {
    format!("{reason}; change the column's type to text")
}

fn mismatch(datum: &Datum) -> String {
    let what = match datum {
        Datum::Null => "NULL",
        Datum::Boolean(_) => "a boolean",
        Datum::Number(_) | Datum::Float(_) | Datum::Double(_) => "this number",
        Datum::Text(_) => "this text",
        Datum::Bytes(_) => "bytes",
        Datum::Bits(_) => "these bits",
        Datum::Date(_) => "a date",
        Datum::Time(_) => "this time",
        Datum::Timestamp(_) | Datum::Instant(_) => "a timestamp",
        Datum::Infinity { .. } => "an infinite date",
        Datum::Duration(_) => "this duration",
        Datum::Array(_) => "an array",
    };
    format!("the column cannot hold {what}; change its type to the original's or to text")
}
