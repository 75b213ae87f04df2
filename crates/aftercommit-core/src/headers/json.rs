//! Stores headers as JSON in a readable, lossless format, `[[name, type, value], …]`, and reads plain objects written
//! by other programs.

use serde_json::{Value, json};

use super::{HeaderValue, Headers};

/// Deeper nesting would produce JSON that cannot be parsed again.
const MAX_DEPTH: usize = 32;

/// Lists and tables are nested more than 32 deep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("headers are nested more than 32 deep")]
pub struct TooDeep;

/// Encodes headers with their types. Returns `None` if there are no headers.
///
/// # Errors
/// [`TooDeep`] if lists and tables are nested too deeply.
pub fn encode(headers: &Headers) -> Result<Option<String>, TooDeep> {
    if headers.is_empty() {
        return Ok(None);
    }
    table(headers, 0).map(|value| Some(value.to_string()))
}

/// Decodes the output of [`encode`]. Returns `None` for any other input.
#[must_use]
pub fn decode(text: &str) -> Option<Headers> {
    read_table(&serde_json::from_str(text).ok()?)
}

/// Decodes a plain object, `{"name": "value", …}`, or returns `None` for any other input. Integers become `I64` and
/// other numbers `F64`.
#[must_use]
pub fn decode_object(text: &str) -> Option<Headers> {
    match serde_json::from_str(text).ok()? {
        Value::Object(entries) => {
            Some(entries.into_iter().map(|(name, value)| (name, plain(value))).collect())
        }
        _ => None,
    }
}

fn plain(value: Value) -> HeaderValue {
    match value {
        Value::Null => HeaderValue::Null,
        Value::Bool(value) => HeaderValue::Bool(value),
        Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(number), _) => HeaderValue::I64(number),
            (None, Some(number)) => HeaderValue::F64(number),
            (None, None) => HeaderValue::text(number.to_string()),
        },
        Value::String(text) => HeaderValue::text(text),
        Value::Array(values) => HeaderValue::List(values.into_iter().map(plain).collect()),
        Value::Object(entries) => {
            HeaderValue::Table(entries.into_iter().map(|(name, value)| (name, plain(value))).collect())
        }
    }
}

pub(crate) fn table(headers: &Headers, depth: usize) -> Result<Value, TooDeep> {
    if depth > MAX_DEPTH {
        return Err(TooDeep);
    }
    let entry = |(name, value): (&str, &HeaderValue)| {
        let (kind, value) = write(value, depth)?;
        Ok(json!([name, kind, value]))
    };
    headers.iter().map(entry).collect::<Result<Vec<_>, _>>().map(Value::Array)
}

fn write(value: &HeaderValue, depth: usize) -> Result<(&'static str, Value), TooDeep> {
    Ok(match value {
        HeaderValue::Null => ("null", Value::Null),
        HeaderValue::Bool(value) => ("bool", json!(value)),
        HeaderValue::I8(value) => ("i8", json!(value)),
        HeaderValue::U8(value) => ("u8", json!(value)),
        HeaderValue::I16(value) => ("i16", json!(value)),
        HeaderValue::U16(value) => ("u16", json!(value)),
        HeaderValue::I32(value) => ("i32", json!(value)),
        HeaderValue::U32(value) => ("u32", json!(value)),
        HeaderValue::I64(value) => ("i64", json!(value)),
        // Floats are written as text, because JSON has no infinity and parsers round. A NaN is written as its bits.
        HeaderValue::F32(value) if value.is_nan() => ("f32-bits", json!(value.to_bits())),
        HeaderValue::F32(value) => ("f32", json!(format!("{value:?}"))),
        HeaderValue::F64(value) if value.is_nan() => ("f64-bits", json!(value.to_bits())),
        HeaderValue::F64(value) => ("f64", json!(format!("{value:?}"))),
        HeaderValue::Decimal { scale, value } => ("decimal", json!([scale, value])),
        HeaderValue::Text(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => ("text", json!(text)),
            Err(_) => ("text-hex", json!(hex::encode(bytes))),
        },
        HeaderValue::ShortText(text) => ("short", json!(text)),
        HeaderValue::Bytes(bytes) => ("bytes-hex", json!(hex::encode(bytes))),
        HeaderValue::Timestamp(seconds) => ("timestamp", json!(seconds)),
        HeaderValue::List(values) => ("list", list(values, depth + 1)?),
        HeaderValue::Table(headers) => ("table", table(headers, depth + 1)?),
    })
}

fn list(values: &[HeaderValue], depth: usize) -> Result<Value, TooDeep> {
    if depth > MAX_DEPTH {
        return Err(TooDeep);
    }
    let entry = |value| write(value, depth).map(|(kind, value)| json!([kind, value]));
    values.iter().map(entry).collect::<Result<Vec<_>, _>>().map(Value::Array)
}

pub(crate) fn read_table(value: &Value) -> Option<Headers> {
    let entry = |entry: &Value| match entry.as_array()?.as_slice() {
        [name, kind, value] => Some((name.as_str()?.to_owned(), read(kind.as_str()?, value)?)),
        _ => None,
    };
    value.as_array()?.iter().map(entry).collect()
}

fn read_list(value: &Value) -> Option<Vec<HeaderValue>> {
    let entry = |entry: &Value| match entry.as_array()?.as_slice() {
        [kind, value] => read(kind.as_str()?, value),
        _ => None,
    };
    value.as_array()?.iter().map(entry).collect()
}

fn read(kind: &str, value: &Value) -> Option<HeaderValue> {
    Some(match kind {
        "null" => HeaderValue::Null,
        "bool" => HeaderValue::Bool(value.as_bool()?),
        "i8" => HeaderValue::I8(value.as_i64()?.try_into().ok()?),
        "u8" => HeaderValue::U8(value.as_u64()?.try_into().ok()?),
        "i16" => HeaderValue::I16(value.as_i64()?.try_into().ok()?),
        "u16" => HeaderValue::U16(value.as_u64()?.try_into().ok()?),
        "i32" => HeaderValue::I32(value.as_i64()?.try_into().ok()?),
        "u32" => HeaderValue::U32(value.as_u64()?.try_into().ok()?),
        "i64" => HeaderValue::I64(value.as_i64()?),
        "f32" => HeaderValue::F32(value.as_str()?.parse().ok()?),
        "f32-bits" => HeaderValue::F32(f32::from_bits(value.as_u64()?.try_into().ok()?)),
        "f64" => HeaderValue::F64(value.as_str()?.parse().ok()?),
        "f64-bits" => HeaderValue::F64(f64::from_bits(value.as_u64()?)),
        "decimal" => HeaderValue::Decimal {
            scale: value.get(0)?.as_u64()?.try_into().ok()?,
            value: value.get(1)?.as_u64()?.try_into().ok()?,
        },
        "text" => HeaderValue::text(value.as_str()?),
        "text-hex" => HeaderValue::Text(hex::decode(value.as_str()?).ok()?.into()),
        "short" => HeaderValue::ShortText(value.as_str()?.to_owned()),
        "bytes-hex" => HeaderValue::Bytes(hex::decode(value.as_str()?).ok()?.into()),
        "timestamp" => HeaderValue::Timestamp(value.as_u64()?),
        "list" => HeaderValue::List(read_list(value)?),
        "table" => HeaderValue::Table(read_table(value)?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
