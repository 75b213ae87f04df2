//! A message as a CloudEvent, in whichever format it is then sent.

use std::borrow::Cow;
use std::collections::BTreeMap;

use aftercommit_core::driver::cloud_events::attribute_of;
use aftercommit_core::{ConsumerName, HeaderValue, Message};
use aftercommit_inbox::Lease;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::value::RawValue;
use time::format_description::well_known::Rfc3339;

/// A signed id must have no dot, and a colon separates its parts.
const ID_PART: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// CloudEvents requires a type.
const UNTYPED: &str = "aftercommit.message";
const JSON: &str = "application/json";
const STRUCTURED: &str = "application/cloudevents+json";
pub(crate) const TRACE_HEADERS: [&str; 3] = ["traceparent", "tracestate", "baggage"];
/// On RabbitMQ, some producers put a character set in this property, which an HTTP server would refuse.
const ENCODINGS: [&str; 4] = ["gzip", "deflate", "br", "zstd"];

/// The members of an event in structured mode.
pub(crate) type Envelope<'a> = BTreeMap<String, &'a RawValue>;

pub(crate) struct Event<'a> {
    pub(crate) message: &'a Message,
    pub(crate) consumer: &'a ConsumerName,
    /// The id of its inbox record.
    pub(crate) id: &'a str,
    pub(crate) attempt: u32,
    pub(crate) is_last_attempt: bool,
    pub(crate) body: Option<Bytes>,
    declared_type: Option<&'a str>,
    pub(crate) encoding: Option<&'a str>,
}

/// What becomes of one of the message's headers.
pub(crate) enum Header<'a> {
    Extension(&'a str, Cow<'a, [u8]>),
    Other(&'a str, Cow<'a, [u8]>),
    /// A list, a table or another value that has no text.
    Omitted,
}

impl<'a> Event<'a> {
    /// Describes a first attempt.
    pub(crate) fn new(message: &'a Message, consumer: &'a ConsumerName, id: &'a str) -> Self {
        Self {
            message,
            consumer,
            id,
            attempt: 1,
            is_last_attempt: false,
            body: message.body.clone(),
            declared_type: declared_type(message),
            encoding: declared_encoding(message),
        }
    }

    pub(crate) fn of(lease: &'a Lease) -> Self {
        let event = Self::new(lease.message(), lease.consumer(), lease.message_id().as_str());
        Self { attempt: lease.attempt(), is_last_attempt: lease.is_last_attempt(), ..event }
    }

    /// Replaces the body with the JSON that it decodes to.
    pub(crate) fn decoded(self, json: Bytes) -> Self {
        let declared_type = self.declared_type.filter(|it| is_json_type(it));
        // Its character set may be that of the original.
        let declared_type = Some(declared_type.map_or(JSON, essence));
        Self { body: Some(json), declared_type, encoding: None, ..self }
    }

    /// The idempotency key, from which the application also reads the inbox record's two columns.
    pub(crate) fn key(&self) -> String {
        let [consumer, id] = [self.consumer.as_str(), self.id].map(|part| utf8_percent_encode(part, ID_PART));
        format!("{consumer}:{id}")
    }

    /// The body, if it is JSON and not declared as anything else.
    pub(crate) fn json(&self) -> Option<&RawValue> {
        let may_be_json = self.encoding.is_none() && self.declared_type.is_none_or(is_json_type);
        serde_json::from_slice(self.body.as_deref().filter(|_| may_be_json)?).ok()
    }

    /// An event that was appended with SQL may declare none, but web frameworks parse only a body that is declared as JSON.
    pub(crate) fn content_type(&self, is_json: impl FnOnce() -> bool) -> &'a str {
        self.declared_type.unwrap_or_else(|| if is_json() { JSON } else { "application/octet-stream" })
    }

    pub(crate) fn is_declared_other_than_json(&self) -> bool {
        self.declared_type.is_some_and(|it| !is_json_type(it))
    }

    pub(crate) fn is_declared_structured(&self) -> bool {
        self.declared_type.is_some_and(|it| essence(it).eq_ignore_ascii_case(STRUCTURED))
    }

    /// Parses an event in structured mode. Many producers do not declare that.
    pub(crate) fn envelope(&self) -> Option<Envelope<'_>> {
        let is_binary_mode = header_attribute(self.message, "id").is_some() && !self.is_declared_structured();
        let text = str::from_utf8(self.body.as_deref().filter(|_| !is_binary_mode)?).ok()?;
        // This spares ordinary bodies from being parsed.
        if !text.contains("\"specversion\"") {
            return None;
        }
        let envelope: Envelope<'_> = serde_json::from_str(text).ok()?;
        let required = ["specversion", "id", "source", "type"];
        required.iter().all(|name| text_member(&envelope, name).is_some()).then_some(envelope)
    }

    /// The four required attributes. A message that is already a CloudEvent keeps its own.
    pub(crate) fn required(&self, envelope: Option<&Envelope<'_>>) -> [(&'static str, Cow<'a, str>); 4] {
        let message = self.message;
        let destination = Some(message.origin.destination.as_str()).filter(|name| !name.is_empty());
        let event_type = message.event_type.as_deref().filter(|name| !name.is_empty());
        let attributes = [
            ("specversion", "1.0"),
            ("id", header_attribute(message, "id").unwrap_or(self.id)),
            ("source", header_attribute(message, "source").or(destination).unwrap_or(self.consumer.as_str())),
            ("type", event_type.unwrap_or(UNTYPED)),
        ];
        attributes.map(|(name, value)| {
            let own = envelope.and_then(|envelope| text_member(envelope, name));
            (name, own.map_or(Cow::Borrowed(value), Cow::Owned))
        })
    }

    /// The optional attributes that come from the message's fields.
    pub(crate) fn optional(
        &self,
        envelope: Option<&Envelope<'_>>,
    ) -> impl Iterator<Item = (&'static str, Cow<'a, str>)> {
        let message = self.message;
        let time = message.occurred_at.or(message.published_at).and_then(|time| time.format(&Rfc3339).ok());
        let text = |name, field: Option<Cow<'a, str>>| {
            (name, header_attribute(message, name).map(Cow::Borrowed).or(field))
        };
        let attributes = [
            ("time", time.map(Cow::Owned)),
            text("subject", message.aggregate_id.as_deref().map(Cow::Borrowed)),
            text("partitionkey", message.key.as_deref().map(as_text)),
            text("schemaversion", message.schema_version.as_deref().map(Cow::Borrowed)),
            text("correlationid", message.correlation_id.as_deref().map(Cow::Borrowed)),
        ];
        attributes.into_iter().filter_map(move |(name, value)| {
            let own = envelope.and_then(|envelope| text_member(envelope, name));
            Some((name, own.map(Cow::Owned).or(value).filter(|value| !value.is_empty())?))
        })
    }

    /// The message's headers, except those that the request has in another form, and aftercommit's own diagnostics.
    pub(crate) fn headers(&self) -> impl Iterator<Item = Header<'a>> {
        self.message.headers.iter().filter_map(|(name, value)| {
            if name.starts_with("aftercommit-") || TRACE_HEADERS.contains(&name) {
                return None;
            }
            let Some(bytes) = header_bytes(value) else { return Some(Header::Omitted) };
            match attribute_of(name).filter(|attribute| is_attribute_name(attribute)) {
                Some("time" | "datacontenttype") => None,
                Some(attribute) => (!bytes.is_empty()).then_some(Header::Extension(attribute, bytes)),
                None => Some(Header::Other(name, bytes)),
            }
        })
    }
}

/// Reads a broker's property, or else the header that an outbox row has in its place.
fn declared<'a>(message: &'a Message, property: &str, header: &str) -> Option<&'a str> {
    let of_header =
        || message.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(header)).map(|(_, value)| value);
    message.native.get(property).or_else(of_header)?.as_str()
}

fn declared_type(message: &Message) -> Option<&str> {
    let declared = declared(message, "content_type", "content-type");
    declared.or_else(|| header_attribute(message, "datacontenttype")).filter(|text| is_plain(text))
}

fn declared_encoding(message: &Message) -> Option<&str> {
    declared(message, "content_encoding", "content-encoding").filter(|name| ENCODINGS.contains(name))
}

/// A media type without its parameters.
pub(crate) fn essence(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

fn is_json_type(content_type: &str) -> bool {
    essence(content_type).rsplit(['/', '+']).next().is_some_and(|format| format.eq_ignore_ascii_case("json"))
}

/// An attribute of an event in binary mode.
fn header_attribute<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let mut all = message.headers.iter().filter(|(header, _)| attribute_of(header) == Some(name));
    all.find_map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
}

fn text_member(envelope: &Envelope<'_>, name: &str) -> Option<String> {
    serde_json::from_str(envelope.get(name)?.get()).ok().filter(|text: &String| !text.is_empty())
}

fn header_bytes(value: &HeaderValue) -> Option<Cow<'_, [u8]>> {
    let text = match value {
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => return Some(Cow::Borrowed(bytes)),
        HeaderValue::ShortText(text) => return Some(Cow::Borrowed(text.as_bytes())),
        HeaderValue::Bool(flag) => flag.to_string(),
        HeaderValue::F32(number) => number.to_string(),
        HeaderValue::F64(number) => number.to_string(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        other => other.as_i64()?.to_string(),
    };
    Some(Cow::Owned(text.into_bytes()))
}

/// An attribute must be text.
pub(crate) fn as_text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| format!("hex:{}", hex::encode(bytes)).into(), Cow::Borrowed)
}

/// CloudEvents' SDKs refuse an event with any other name.
fn is_attribute_name(name: &str) -> bool {
    let has_valid_characters = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    has_valid_characters && !name.is_empty() && name != "data"
}

/// Whether it can be a header's value as it is.
pub(crate) fn is_plain(text: &str) -> bool {
    !text.trim().is_empty() && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}
