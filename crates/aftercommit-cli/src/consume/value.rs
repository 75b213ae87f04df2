//! Chooses a message's route, and reads the values of its parameters.

use std::borrow::Cow;
use std::cell::OnceCell;

use aftercommit::Message;
use aftercommit::core::HeaderValue;
use aftercommit::core::body::json_text;
use aftercommit::core::dead_letter::readable;

use crate::config::parameter::{Kind, Parameter, Source};
use crate::config::{Config, Route};
use crate::json::{Document, Pointer, scalar};

/// How much of a value an error quotes.
const MAX_QUOTED: usize = 60;

/// A value to bind. NULL has a type too, because a prepared statement keeps the types of its first call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// Also a decimal or JSON, as the producer wrote it.
    Text(Option<String>),
    Integer(Option<i64>),
    Boolean(Option<bool>),
    Bytes(Option<Vec<u8>>),
}

/// A message's route and the values of that route's parameters.
pub(super) struct Bound {
    pub(super) route: usize,
    pub(super) values: Vec<Value>,
}

/// The error is a dead letter's reason.
pub(super) fn bind(
    message: &Message,
    type_field: Option<&Pointer>,
    routes: &[Route],
) -> Result<Bound, String> {
    let text = message.body.as_deref().map(json_text);
    let mut reader = Reader { message, text: text.as_deref(), document: OnceCell::new(), event_type: None };
    reader.event_type = match type_field {
        Some(pointer) => Some(reader.document(&Source::Field(pointer.clone()))?.text(pointer)?),
        None => message.event_type.clone(),
    };
    let (index, route) =
        Config::route(routes, reader.event_type.as_deref()).ok_or_else(|| match &reader.event_type {
            Some(name) => format!("the config file has no table [on.{:?}]", readable(name, MAX_QUOTED)),
            None => {
                "the message has no event type; in the config file, set `type` to its field or add [on.\"*\"]"
                    .to_owned()
            }
        })?;
    let values = route.parameters.iter().map(|parameter| reader.value(parameter));
    Ok(Bound { route: index, values: values.collect::<Result<_, _>>()? })
}

struct Reader<'a> {
    message: &'a Message,
    /// The body without a byte order mark or framing.
    text: Option<&'a [u8]>,
    /// Parsed on first use, because the body may not be JSON.
    document: OnceCell<Result<Document<'a>, serde_json::Error>>,
    event_type: Option<String>,
}

/// A part of a message, before it is converted.
enum Found<'a> {
    Json(&'a str),
    Plain(Cow<'a, [u8]>),
}

impl<'a> Reader<'a> {
    fn document(&self, source: &Source) -> Result<&Document<'a>, String> {
        let text = self.text.ok_or_else(|| format!("cannot read {source}: the message has no body"))?;
        let parsed = self.document.get_or_init(|| Document::parse(text));
        parsed.as_ref().map_err(|error| format!("cannot read {source}: the body is not JSON: {error}"))
    }

    fn value(&self, Parameter { source, kind, is_optional }: &Parameter) -> Result<Value, String> {
        let Some(found) = self.find(source, *kind)? else {
            return if *is_optional { Ok(null(*kind)) } else { Err(format!("{source} is missing or null")) };
        };
        convert(&found, *kind).ok_or_else(|| {
            let written = match &found {
                Found::Json(json) => Cow::Borrowed(*json),
                Found::Plain(bytes) => String::from_utf8_lossy(bytes),
            };
            format!("{source} is not {}: {}", expected(*kind), readable(&written, MAX_QUOTED))
        })
    }

    fn find(&self, source: &Source, kind: Kind) -> Result<Option<Found<'_>>, String> {
        let (message, borrowed) = (self.message, |bytes| Found::Plain(Cow::Borrowed(bytes)));
        let owned = |text: String| Found::Plain(Cow::Owned(text.into_bytes()));
        Ok(match source {
            Source::Field(_) | Source::Body if self.text.is_none() => None,
            Source::Field(pointer) => self.document(source)?.get(pointer).map(Found::Json),
            Source::Body if kind == Kind::Bytes => message.body.as_deref().map(borrowed),
            Source::Body if kind == Kind::Json => Some(Found::Json(self.document(source)?.root())),
            Source::Body => self.text.map(borrowed),
            Source::Id => message.resolved_id().map(|id| owned(id.to_string())),
            Source::Type => self.event_type.as_deref().map(str::as_bytes).map(borrowed),
            Source::Key => message.key.as_deref().map(borrowed),
            Source::Header(name) => match message.headers.get(name) {
                None | Some(HeaderValue::Null) => None,
                Some(HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes)) => Some(borrowed(bytes)),
                Some(other) => {
                    Some(owned(header_text(other).ok_or_else(|| format!("{source} is a list or a table"))?))
                }
            },
        })
    }
}

fn header_text(value: &HeaderValue) -> Option<String> {
    Some(match value {
        HeaderValue::ShortText(text) => text.clone(),
        HeaderValue::Bool(value) => value.to_string(),
        HeaderValue::F32(number) => number.to_string(),
        HeaderValue::F64(number) => number.to_string(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        HeaderValue::Decimal { scale, value } => {
            let digits = format!("{value:0width$}", width = usize::from(*scale) + 1);
            let (whole, fraction) = digits.split_at(digits.len() - usize::from(*scale));
            format!("{whole}.{fraction}").trim_end_matches('.').to_owned()
        }
        other => other.as_i64()?.to_string(),
    })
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
        (Found::Json(json), Kind::Json) => return Some(Value::Text(Some((*json).to_owned()))),
        (Found::Plain(bytes), Kind::Bytes) => return Some(Value::Bytes(Some(bytes.to_vec()))),
        (Found::Json(json), _) => scalar(json)?,
        (Found::Plain(bytes), _) => std::str::from_utf8(bytes).ok()?.to_owned(),
    };
    let is_valid = match kind {
        Kind::Bytes => return Some(Value::Bytes(Some(text.into_bytes()))),
        Kind::Boolean => return text.parse().ok().map(|value| Value::Boolean(Some(value))),
        Kind::Integer => {
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            let is_whole = fraction.bytes().all(|digit| digit == b'0');
            return whole.parse().ok().filter(|_| is_whole).map(|value| Value::Integer(Some(value)));
        }
        // PostgreSQL cannot store NUL, and SQLite's functions stop at it.
        Kind::Text => !text.contains('\0'),
        // The float is discarded. The other characters would admit NaN and infinity.
        Kind::Decimal => {
            text.parse::<f64>().is_ok() && text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte))
        }
        Kind::Json => Document::parse(text.as_bytes()).is_ok(),
    };
    is_valid.then_some(Value::Text(Some(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(message: &Message, source: &str, kind: Kind, is_optional: bool) -> Result<Value, String> {
        let parameters = vec![Parameter { source: Source::parse(source).unwrap(), kind, is_optional }];
        let route = Route { event_type: "*".to_owned(), parameters, statements: Vec::new() };
        Ok(bind(message, None, &[route])?.values.remove(0))
    }

    fn field(json: &str, kind: Kind) -> Result<Value, String> {
        value(&Message::new(format!("\u{feff}{{\"x\": {json}}}")), "/x", kind, false)
    }

    fn text(text: &str) -> Value {
        Value::Text(Some(text.to_owned()))
    }

    #[test]
    fn numbers_keep_every_digit() {
        for (json, integer) in
            [("9007199254740993", 9_007_199_254_740_993), ("\"-9223372036854775808\"", i64::MIN), ("2.0", 2)]
        {
            assert_eq!(field(json, Kind::Integer), Ok(Value::Integer(Some(integer))));
        }
        for decimal in ["0.10", "18446744073709551615", "12345678901234567890.123456789", "1e400"] {
            assert_eq!(field(decimal, Kind::Decimal), Ok(text(decimal)));
            assert_eq!(field(&format!("[{decimal}]"), Kind::Json), Ok(text(&format!("[{decimal}]"))));
        }
    }

    #[test]
    fn a_value_that_does_not_fit_is_named() {
        for (json, kind) in [
            ("1.5", Kind::Integer),
            ("9223372036854775808", Kind::Integer),
            ("\"three\"", Kind::Integer),
            ("\"\"", Kind::Integer),
            ("\"NaN\"", Kind::Decimal),
            ("\"1,5\"", Kind::Decimal),
            ("1", Kind::Boolean),
            ("{}", Kind::Text),
            (r#""a\u0000""#, Kind::Text),
        ] {
            assert_eq!(field(json, kind), Err(format!("the field /x is not {}: {json}", expected(kind))));
        }
        assert_eq!(field("null", Kind::Integer).unwrap_err(), "the field /x is missing or null");
        assert!(
            field("", Kind::Text).unwrap_err().starts_with("cannot read the field /x: the body is not JSON")
        );
    }

    #[test]
    fn other_sources_need_no_json_body() {
        let mut message = Message::new(&b"\xff\0"[..]).with_id("m-1").with_key("k").with_type("t");
        message.headers.append("price", HeaderValue::Decimal { scale: 3, value: 50 });
        message.headers.append("count", HeaderValue::U8(7));
        let read = |source, kind| value(&message, source, kind, true).unwrap();
        assert_eq!(read("body", Kind::Bytes), Value::Bytes(Some(vec![0xff, 0])));
        assert_eq!(["id", "key", "type"].map(|source| read(source, Kind::Text)), ["m-1", "k", "t"].map(text));
        assert_eq!(read("header:price", Kind::Decimal), text("0.050"));
        assert_eq!(read("header:count", Kind::Integer), Value::Integer(Some(7)));
        assert_eq!(read("header:other", Kind::Integer), Value::Integer(None));
    }
}
