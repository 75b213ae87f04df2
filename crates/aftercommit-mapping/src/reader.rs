//! Finds the part of a message that a [`Source`] names.

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;

use aftercommit::Message;
use aftercommit::core::{HeaderValue, MessageId};

use super::decoder::{Decoded, advice};
use super::schema::Schema;
use crate::json::{Document, Pointer, scalar};
use crate::source::{Part, Source};

pub(super) struct Reader<'a> {
    message: &'a Message,
    decoded: &'a Decoded<'a>,
    /// The names of the objects that pointers lead into.
    parents: &'a [String],
    /// Parsed on first use, because the body may not be JSON.
    body: OnceCell<Result<Document<'a>, String>>,
    key: OnceCell<Result<Document<'a>, String>>,
    /// The schemas looked for so far, by the part and the steps that lead to their wrapper.
    schemas: RefCell<Vec<(Part, Vec<String>, Option<Arc<Schema>>)>>,
    /// These two are set once they are resolved.
    pub(super) event_type: Option<String>,
    pub(super) id: Option<MessageId>,
}

/// A part of a message, before it is converted.
pub(super) enum Found<'a> {
    Json(Cow<'a, str>),
    Plain(Cow<'a, [u8]>),
}

impl Found<'_> {
    /// `None` for a JSON object or array.
    pub(super) fn bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::Json(json) => scalar(json).map(String::into_bytes),
            Self::Plain(bytes) => Some(bytes.to_vec()),
        }
    }

    pub(super) fn text(&self) -> Option<String> {
        String::from_utf8(self.bytes()?).ok()
    }

    pub(super) fn written(&self) -> Cow<'_, str> {
        match self {
            Self::Json(json) => Cow::Borrowed(json),
            Self::Plain(bytes) => String::from_utf8_lossy(bytes),
        }
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self, Self::Json(json) if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()))
    }

    pub(super) fn is_fraction(&self) -> bool {
        self.is_number() && self.written().contains(['.', 'e', 'E'])
    }
}

impl<'a> Reader<'a> {
    pub(super) const fn new(message: &'a Message, decoded: &'a Decoded<'a>, parents: &'a [String]) -> Self {
        Self {
            message,
            decoded,
            parents,
            body: OnceCell::new(),
            key: OnceCell::new(),
            schemas: RefCell::new(Vec::new()),
            event_type: None,
            id: None,
        }
    }

    /// Brokers without tombstones carry one as an empty body or as JSON's null, which Kafka Connect may put in its envelope.
    pub(super) fn is_tombstone(&self) -> bool {
        self.message.body.as_deref().is_none_or(|body| {
            matches!(body.trim_ascii(), b"" | b"null" | br#"{"schema":null,"payload":null}"#)
        })
    }

    /// A field, or a whole part as it arrived. `None` if it is missing or null.
    pub(super) fn find_raw(&self, source: &Source) -> Result<Option<Found<'_>>, String> {
        if source.pointer.is_some() {
            return self.find_json(source);
        }
        Ok(self.raw(&source.part)?.map(Found::Plain))
    }

    /// Like [`find_raw`](Self::find_raw), but a missing value is an error.
    pub(super) fn required(&self, source: &Source) -> Result<Found<'_>, String> {
        self.find_raw(source)?.ok_or_else(|| self.missing(source))
    }

    pub(super) fn missing(&self, source: &Source) -> String {
        let has_no_body = source.part == Part::Body && self.message.body.is_none();
        format!("{source} is missing or null{}", if has_no_body { ": the message has no body" } else { "" })
    }

    /// Like [`find_raw`](Self::find_raw), but a whole body or key is decoded.
    pub(super) fn find(&self, source: &Source) -> Result<Option<Found<'_>>, String> {
        if source.pointer.is_some() {
            return self.find_json(source);
        }
        let text = self.text(&source.part).map_err(|error| format!("cannot read {source}: {error}"))?;
        // A framed key is JSON, so a string has quotes.
        if source.part == Part::Key && text.as_deref() != self.message.key.as_deref() {
            return self.find_json(source);
        }
        Ok(text.map(Found::Plain))
    }

    /// A field, or a whole part that must be JSON.
    pub(super) fn find_json(&self, source: &Source) -> Result<Option<Found<'_>>, String> {
        let found = self.json(source).map_err(|error| format!("cannot read {source}: {error}"))?;
        Ok(found.map(Found::Json))
    }

    /// A value's Avro schema, or the one that Kafka Connect has put beside the `payload` that contains it.
    pub(super) fn schema(&self, Source { part, pointer }: &Source) -> Option<Arc<Schema>> {
        let (decoder, steps) = (self.decoded.decoder, pointer.as_ref().map_or(&[][..], Pointer::steps));
        if matches!(part, Part::Body | Part::Key)
            && let Some(schema) = decoder.writer_schema(&self.raw(part).ok()??)
        {
            return schema.at(steps);
        }
        let depth = steps.iter().position(|step| step == "payload")?;
        let (outer, inner) = (&steps[..depth], &steps[depth + 1..]);
        let mut schemas = self.schemas.borrow_mut();
        if let Some((_, _, schema)) = schemas.iter().find(|known| known.0 == *part && known.1 == outer) {
            return schema.as_ref()?.at(inner);
        }
        let source = Source { part: part.clone(), pointer: Some(pointer.as_ref()?.branch(depth, "schema")) };
        let schema = self.json(&source).ok().flatten().and_then(|text| decoder.schemas.get(&text));
        schemas.push((source.part, outer.to_vec(), schema.clone()));
        schema?.at(inner)
    }

    fn json(&self, Source { part, pointer }: &Source) -> Result<Option<Cow<'_, str>>, String> {
        fn get<'a>(
            document: &Document<'a>,
            pointer: Option<&Pointer>,
        ) -> Result<Option<Cow<'a, str>>, String> {
            pointer.map_or_else(|| Ok(Some(document.root().into())), |pointer| document.get(pointer))
        }
        let not_json = |error: serde_json::Error| {
            format!(
                "{part} is not JSON: {error}{}",
                advice(&self.raw(part).ok().flatten().unwrap_or_default())
            )
        };
        if matches!(part, Part::Body | Part::Key) {
            let (text, document) = if *part == Part::Body {
                (self.decoded.body()?, &self.body)
            } else {
                (self.decoded.key()?, &self.key)
            };
            let Some(text) = text else { return Ok(None) };
            let object = |json| self.decoded.decoder.schemas.parse(json, self.parents);
            let document = document.get_or_init(|| Document::parse_by(text, object).map_err(not_json));
            return get(document.as_ref()?, pointer.as_ref());
        }
        let Some(text) = self.text(part)? else { return Ok(None) };
        let found = get(&Document::parse(&text).map_err(not_json)?, pointer.as_ref())?;
        Ok(found.map(|found| Cow::Owned(found.into_owned())))
    }

    fn text(&self, part: &Part) -> Result<Option<Cow<'_, [u8]>>, String> {
        match part {
            Part::Body => Ok(self.decoded.body()?.map(Cow::Borrowed)),
            Part::Key => Ok(self.decoded.key()?.map(Cow::Borrowed)),
            _ => self.raw(part),
        }
    }

    fn raw(&self, part: &Part) -> Result<Option<Cow<'_, [u8]>>, String> {
        let message = self.message;
        let bytes = match part {
            Part::Body => message.body.as_deref(),
            Part::Key => message.key.as_deref(),
            Part::RoutingKey => message.origin.routing_key.as_deref().map(str::as_bytes),
            Part::Topic => Some(message.origin.destination.as_bytes()),
            Part::Id => self.id.as_ref().map(|id| id.as_str().as_bytes()),
            Part::Type => self.event_type.as_deref().map(str::as_bytes),
            // The same default as in a router.
            Part::SchemaVersion => {
                Some(message.schema_version.as_deref().unwrap_or(crate::FIRST_VERSION).as_bytes())
            }
            Part::Header(name) => match message.headers.get(name) {
                None | Some(HeaderValue::Null) => None,
                Some(HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes)) => Some(&bytes[..]),
                Some(other) => {
                    let text = header_text(other).ok_or_else(|| format!("{part} is a list or a table"))?;
                    return Ok(Some(Cow::Owned(text.into_bytes())));
                }
            },
        };
        Ok(bytes.map(Cow::Borrowed))
    }
}

fn header_text(value: &HeaderValue) -> Option<String> {
    Some(match value {
        HeaderValue::ShortText(text) => text.clone(),
        HeaderValue::Bool(value) => value.to_string(),
        HeaderValue::F32(number) => number.to_string(),
        HeaderValue::F64(number) => number.to_string(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        HeaderValue::Decimal { scale, value } => scaled(&value.to_string(), (*scale).into()),
        other => other.as_i64()?.to_string(),
    })
}

/// Divides an integer by 10 to the power of `scale`.
#[must_use]
pub fn scaled(integer: &str, scale: i32) -> String {
    let places = scale.unsigned_abs() as usize;
    if scale <= 0 {
        return format!("{integer}{}", "0".repeat(places));
    }
    let (sign, digits) = integer.split_at(usize::from(integer.starts_with('-')));
    let digits = "0".repeat((places + 1).saturating_sub(digits.len())) + digits;
    let (whole, fraction) = digits.split_at(digits.len() - places);
    format!("{sign}{whole}.{fraction}")
}
