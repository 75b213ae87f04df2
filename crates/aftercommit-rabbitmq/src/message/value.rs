//! Converts between header values and AMQP field values.

use aftercommit_core::{HeaderValue, Headers};
use bytes::Bytes;
use lapin::types::{AMQPValue, DecimalValue, FieldArray, FieldTable, LongString, ShortString};

/// Why a message cannot be represented in AMQP.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsendable {
    #[error("{what} has {found} bytes; the maximum is 255")]
    TooLong { what: &'static str, found: usize },
    #[error("{what} contains a NUL byte, which the AMQP client cannot send")]
    Nul { what: &'static str },
    #[error("the header {0:?} is interpreted by the broker and cannot be published")]
    Command(String),
    #[error("headers are nested more than 64 deep")]
    TooDeep,
    #[error("AMQP cannot represent the header value {0}")]
    Kind(String),
}

/// A NUL in a name becomes `?`, because no retry or dead letter could be sent with it.
pub(super) fn table_in(table: &FieldTable) -> Headers {
    table.into_iter().map(|(name, value)| (name.as_str().replace('\0', "?"), value_in(value))).collect()
}

fn value_in(value: &AMQPValue) -> HeaderValue {
    match value {
        AMQPValue::Boolean(v) => HeaderValue::Bool(*v),
        AMQPValue::ShortShortInt(v) => HeaderValue::I8(*v),
        AMQPValue::ShortShortUInt(v) => HeaderValue::U8(*v),
        AMQPValue::ShortInt(v) => HeaderValue::I16(*v),
        AMQPValue::ShortUInt(v) => HeaderValue::U16(*v),
        AMQPValue::LongInt(v) => HeaderValue::I32(*v),
        AMQPValue::LongUInt(v) => HeaderValue::U32(*v),
        AMQPValue::LongLongInt(v) => HeaderValue::I64(*v),
        AMQPValue::Float(v) => HeaderValue::F32(*v),
        AMQPValue::Double(v) => HeaderValue::F64(*v),
        AMQPValue::DecimalValue(v) => HeaderValue::Decimal { scale: v.scale, value: v.value },
        AMQPValue::ShortString(v) => HeaderValue::ShortText(v.to_string()),
        AMQPValue::LongString(v) => HeaderValue::Text(Bytes::copy_from_slice(v.as_bytes())),
        AMQPValue::FieldArray(v) => HeaderValue::List(v.as_slice().iter().map(value_in).collect()),
        AMQPValue::Timestamp(v) => HeaderValue::Timestamp(*v),
        AMQPValue::FieldTable(v) => HeaderValue::Table(table_in(v)),
        AMQPValue::ByteArray(v) => HeaderValue::Bytes(Bytes::copy_from_slice(v.as_slice())),
        AMQPValue::Void => HeaderValue::Null,
    }
}

/// The maximum nesting of tables and arrays, the same as for incoming messages. lapin writes them recursively.
const MAX_DEPTH: usize = 64;

pub(super) fn table_out(headers: &Headers) -> Result<FieldTable, Unsendable> {
    nested_out(headers, 1)
}

fn nested_out(headers: &Headers, depth: usize) -> Result<FieldTable, Unsendable> {
    if depth > MAX_DEPTH {
        return Err(Unsendable::TooDeep);
    }
    let mut table = FieldTable::default();
    for (name, value) in headers.iter() {
        table.insert(short(name, "a header's name")?, value_out(value, depth)?);
    }
    Ok(table)
}

fn value_out(value: &HeaderValue, depth: usize) -> Result<AMQPValue, Unsendable> {
    Ok(match value {
        HeaderValue::Null => AMQPValue::Void,
        HeaderValue::Bool(v) => AMQPValue::Boolean(*v),
        HeaderValue::I8(v) => AMQPValue::ShortShortInt(*v),
        HeaderValue::U8(v) => AMQPValue::ShortShortUInt(*v),
        HeaderValue::I16(v) => AMQPValue::ShortInt(*v),
        HeaderValue::U16(v) => AMQPValue::ShortUInt(*v),
        HeaderValue::I32(v) => AMQPValue::LongInt(*v),
        HeaderValue::U32(v) => AMQPValue::LongUInt(*v),
        HeaderValue::I64(v) => AMQPValue::LongLongInt(*v),
        HeaderValue::F32(v) => AMQPValue::Float(*v),
        HeaderValue::F64(v) => AMQPValue::Double(*v),
        HeaderValue::Decimal { scale, value } => {
            AMQPValue::DecimalValue(DecimalValue { scale: *scale, value: *value })
        }
        HeaderValue::Text(v) => AMQPValue::LongString(LongString::from(v.to_vec())),
        // RabbitMQ's field tables have no type tag for short strings.
        HeaderValue::ShortText(v) => AMQPValue::LongString(LongString::from(v.as_str())),
        HeaderValue::Bytes(v) => AMQPValue::ByteArray(v.to_vec().into()),
        HeaderValue::Timestamp(v) => AMQPValue::Timestamp(*v),
        HeaderValue::List(_) if depth >= MAX_DEPTH => return Err(Unsendable::TooDeep),
        HeaderValue::List(v) => {
            let values = v.iter().map(|value| value_out(value, depth + 1)).collect::<Result<Vec<_>, _>>()?;
            AMQPValue::FieldArray(FieldArray::from(values))
        }
        HeaderValue::Table(v) => AMQPValue::FieldTable(nested_out(v, depth + 1)?),
        other => return Err(Unsendable::Kind(format!("{other:?}"))),
    })
}

/// Builds an AMQP short string that lapin can send. Its `From` conversion panics if the text is too long.
pub(crate) fn short(text: &str, what: &'static str) -> Result<ShortString, Unsendable> {
    if text.contains('\0') {
        return Err(Unsendable::Nul { what });
    }
    ShortString::try_new(text).map_err(|_| Unsendable::TooLong { what, found: text.len() })
}

/// The encoded size of a table, including its length prefix.
pub(super) fn table_len(table: &FieldTable) -> usize {
    4 + table.into_iter().map(|(name, value)| 1 + name.as_str().len() + value_len(value)).sum::<usize>()
}

fn value_len(value: &AMQPValue) -> usize {
    1 + match value {
        AMQPValue::Void => 0,
        AMQPValue::Boolean(_) | AMQPValue::ShortShortInt(_) | AMQPValue::ShortShortUInt(_) => 1,
        AMQPValue::ShortInt(_) | AMQPValue::ShortUInt(_) => 2,
        AMQPValue::LongInt(_) | AMQPValue::LongUInt(_) | AMQPValue::Float(_) => 4,
        AMQPValue::DecimalValue(_) => 5,
        AMQPValue::LongLongInt(_) | AMQPValue::Double(_) | AMQPValue::Timestamp(_) => 8,
        AMQPValue::ShortString(v) => 1 + v.as_str().len(),
        AMQPValue::LongString(v) => 4 + v.len(),
        AMQPValue::ByteArray(v) => 4 + v.len(),
        AMQPValue::FieldArray(v) => 4 + v.as_slice().iter().map(value_len).sum::<usize>(),
        AMQPValue::FieldTable(v) => table_len(v),
    }
}
