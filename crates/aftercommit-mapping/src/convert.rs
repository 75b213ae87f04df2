//! Converts a part of a message to the value that a parameter binds.

use aftercommit::core::driver::dead_letter::readable;

use super::reader::{Found, Reader};
use super::schema::{Temporal, Type};
use super::value::{MAX_QUOTED, Value};
use super::{encoding, guess};
use crate::json;
use crate::parameter::{Encoding, Kind, Parameter};
use crate::source::Part;

/// The error is a dead letter's reason.
pub(super) fn read(reader: &Reader<'_>, parameter: &Parameter) -> Result<Value, String> {
    let Parameter { source, kind, encoding, is_optional, .. } = parameter;
    let found = match (kind, encoding) {
        (Kind::Bytes, None) => reader.find_raw(source),
        (Kind::Json, _) if source.part == Part::Body => reader.find_json(source),
        _ => reader.find(source),
    };
    let Some(found) = found? else {
        return if *is_optional { Ok(null(*kind)) } else { Err(reader.missing(source)) };
    };
    let has_unit =
        encoding.map_or(matches!(kind, Kind::Decimal | Kind::Integer), |it| it != Encoding::Base64);
    if has_unit
        && let Some(schema) = reader.schema(source)
        && specifies_unit(schema.value_type, &found, parameter)
    {
        return by_schema(schema.value_type, &found, parameter).ok_or_else(|| {
            format!(
                "{source} has the type {} in the message's schema, and :{} cannot take {} as such; change the parameter's type",
                readable(if schema.name.is_empty() { "string" } else { &schema.name }, MAX_QUOTED),
                parameter.name,
                readable(&found.written(), MAX_QUOTED)
            )
        });
    }
    if parameter.is_guessed && guess::is_doubtful(&found, *kind, *encoding) {
        return Err(format!(
            "{source} may have another unit or type than the one guessed for :{}: {}; check the parameter's type, then remove `guessed`",
            parameter.name,
            readable(&found.written(), MAX_QUOTED)
        ));
    }
    let value = match encoding {
        Some(encoding) => encoding::decode(&found, *encoding).ok_or_else(|| encoding::expected(*encoding)),
        None => convert(&found, *kind).ok_or_else(|| expected(*kind)),
    };
    value
        .map_err(|expected| format!("{source} is not {expected}: {}", readable(&found.written(), MAX_QUOTED)))
}

/// Whether the schema, and not the parameter, decides how the value is read. A plain number leaves its unit open.
fn specifies_unit(declared: Type, found: &Found<'_>, parameter: &Parameter) -> bool {
    match declared {
        Type::Decimal(scale) => scale.is_some() && !found.is_number(),
        Type::String => matches!(parameter.encoding, Some(Encoding::ConnectDecimal { .. })),
        Type::Date
        | Type::Time(_)
        | Type::Timestamp(_)
        | Type::Instant(_)
        | Type::Duration(_)
        | Type::Iso(_) => parameter.encoding.is_some(),
        _ => false,
    }
}

/// `None` if the value is invalid, or of another kind than the parameter's.
fn by_schema(declared: Type, found: &Found<'_>, parameter: &Parameter) -> Option<Value> {
    let encoding = match (declared, parameter.encoding) {
        (Type::Decimal(scale), None | Some(Encoding::ConnectDecimal { .. })) => {
            let digits = encoding::connect_decimal(&found.written(), scale)?;
            return convert(&Found::Json(digits.into()), parameter.kind);
        }
        (Type::String, _) => return convert(found, Kind::Decimal),
        (Type::Iso(Temporal::Date), Some(Encoding::EpochDays))
        | (Type::Iso(Temporal::Time), Some(Encoding::TimeOfDay(_))) => {
            return Some(Value::Text(Some(found.text()?.strip_suffix('Z')?.to_owned())));
        }
        (Type::Date, Some(Encoding::EpochDays)) => Encoding::EpochDays,
        (Type::Time(digits) | Type::Duration(digits), Some(Encoding::TimeOfDay(_))) => {
            Encoding::TimeOfDay(digits)
        }
        (Type::Timestamp(digits) | Type::Instant(digits), Some(stated)) if stated.is_time() => {
            Encoding::Epoch(digits)
        }
        (Type::Iso(Temporal::Timestamp | Temporal::Instant), Some(stated)) if stated.is_time() => {
            Encoding::Rfc3339
        }
        _ => return None,
    };
    encoding::decode(found, encoding)
}

const fn null(kind: Kind) -> Value {
    match kind {
        Kind::Text | Kind::Decimal | Kind::Json => Value::Text(None),
        Kind::Integer => Value::Integer(None),
        Kind::Boolean => Value::Boolean(None),
        Kind::Bytes => Value::Bytes(None),
    }
}

const fn expected(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "text (UTF-8 without NUL)",
        Kind::Integer => "a signed 64-bit integer",
        Kind::Decimal => "a number",
        Kind::Boolean => "true or false",
        Kind::Json => "JSON",
        Kind::Bytes => "a string",
    }
}

/// Numbers and booleans may be quoted, as protobuf's JSON does with 64-bit integers. Nothing is rounded.
fn convert(found: &Found<'_>, kind: Kind) -> Option<Value> {
    let text = match (found, kind) {
        (Found::Json(json), Kind::Json) => return Some(Value::Text(Some(json.to_string()))),
        (_, Kind::Bytes) => return found.bytes().map(|bytes| Value::Bytes(Some(bytes))),
        _ => found.text()?,
    };
    let is_valid = match kind {
        Kind::Boolean => return text.parse().ok().map(|value| Value::Boolean(Some(value))),
        Kind::Integer => {
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            let is_whole = fraction.bytes().all(|digit| digit == b'0');
            return whole.parse().ok().filter(|_| is_whole).map(|value| Value::Integer(Some(value)));
        }
        // PostgreSQL cannot store NUL, and SQLite's functions stop at it.
        Kind::Text | Kind::Bytes => !text.contains('\0'),
        // The float is discarded. The other characters would admit NaN and infinity.
        Kind::Decimal => {
            text.parse::<f64>().is_ok() && text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte))
        }
        Kind::Json => json::validate(text.as_bytes()).is_ok(),
    };
    is_valid.then_some(Value::Text(Some(text)))
}
