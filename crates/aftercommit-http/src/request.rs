//! The headers that describe a message: CloudEvents' binary mode, the trace context and the message's own.
//!
//! A producer chooses their content, so every value is percent-encoded or checked, and their size is limited.

use std::borrow::Cow;

use aftercommit_core::driver::cloud_events::attribute_of;
use aftercommit_core::driver::trace;
use aftercommit_core::{ConsumerName, Headers, Message};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use serde::de::IgnoredAny;
use time::format_description::well_known::Rfc3339;

/// What CloudEvents' HTTP binding encodes, besides everything outside ASCII.
const VALUE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
/// A signed id must have no dot, and a colon separates its parts.
const ID_PART: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
const NAME: &AsciiSet = &ID_PART.remove(b'.');

/// CloudEvents requires a type.
const UNTYPED: &str = "aftercommit.message";
const OWN_PREFIX: &str = "aftercommit-header-";
const TRACE_HEADERS: [&str; 3] = ["traceparent", "tracestate", "baggage"];
/// On RabbitMQ, some producers put a character set in this property, which an HTTP server would refuse.
const ENCODINGS: [&str; 4] = ["gzip", "deflate", "br", "zstd"];

/// The limits of the optional headers. Common servers refuse more than 8 KiB or 100 headers in all.
const MAX_OPTIONAL_BYTES: usize = 4 << 10;
const MAX_OPTIONAL_HEADERS: usize = 50;

/// The idempotency key, from which the application also reads the inbox record's two columns.
pub(crate) fn key(consumer: &ConsumerName, id: &str) -> String {
    format!("{}:{}", utf8_percent_encode(consumer.as_str(), ID_PART), utf8_percent_encode(id, ID_PART))
}

pub(crate) fn describe(message: &Message, consumer: &ConsumerName, id: &str) -> HeaderMap {
    let mut headers = Builder::default();
    let own = |name: &str| {
        let mut all = message.headers.iter().filter(|(header, _)| attribute_of(header) == Some(name));
        all.find_map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    };
    let destination = Some(message.origin.destination.as_str()).filter(|name| !name.is_empty());
    let event_type = message.event_type.as_deref().filter(|name| !name.is_empty());
    headers.set("ce-specversion", "1.0");
    headers.set("ce-id", &encode(own("id").unwrap_or(id)));
    headers.set("ce-source", &encode(own("source").or(destination).unwrap_or(consumer.as_str())));
    headers.set("ce-type", &encode(event_type.unwrap_or(UNTYPED)));
    if let Some(Ok(time)) = message.occurred_at.or(message.published_at).map(|time| time.format(&Rfc3339)) {
        headers.set("ce-time", &time);
    }
    let native = |name| message.native.get(name)?.as_str();
    let declared = native("content_type").or(own("datacontenttype")).filter(|text| is_plain(text));
    headers.set(CONTENT_TYPE.as_str(), declared.unwrap_or_else(|| content_type(message)));
    if let Some(encoding) = native("content_encoding").filter(|name| ENCODINGS.contains(name)) {
        headers.set(CONTENT_ENCODING.as_str(), encoding);
    }
    add_trace_context(&mut headers, message);
    // An attribute must be text.
    let key = message.key.as_deref().map(|key| {
        std::str::from_utf8(key).map_or_else(|_| format!("hex:{}", hex::encode(key)), str::to_owned)
    });
    for (name, value) in [
        ("subject", message.aggregate_id.as_deref()),
        ("partitionkey", key.as_deref()),
        ("schemaversion", message.schema_version.as_deref()),
        ("correlationid", message.correlation_id.as_deref()),
    ] {
        if let Some(value) = own(name).or(value).filter(|value| !value.is_empty()) {
            headers.add_optional(&format!("ce-{name}"), &encode(value));
        }
    }
    add_own_headers(&mut headers, message);
    if headers.omitted > 0 {
        headers.set("aftercommit-omitted-headers", &headers.omitted.to_string());
    }
    headers.map
}

/// For a message that declares none, as an event that was appended with SQL. Web frameworks parse only a body that is declared as JSON.
fn content_type(message: &Message) -> &'static str {
    let is_json =
        message.body.as_deref().is_some_and(|body| serde_json::from_slice::<IgnoredAny>(body).is_ok());
    if is_json { "application/json" } else { "application/octet-stream" }
}

/// The consumer's span is the parent, if there is one.
fn add_trace_context(headers: &mut Builder, message: &Message) {
    let none = Headers::new();
    let current = trace::with_current_context(&none);
    for name in TRACE_HEADERS {
        let value = current.get(name).or_else(|| message.headers.get(name));
        if let Some(text) = value.and_then(|value| value.as_str()).filter(|text| is_plain(text)) {
            headers.add_optional(name, text);
        }
    }
}

fn add_own_headers(headers: &mut Builder, message: &Message) {
    for (name, value) in message.headers.iter() {
        let is_diagnostic = name.starts_with("aftercommit-");
        if is_diagnostic || TRACE_HEADERS.contains(&name) {
            continue;
        }
        let text = match value {
            aftercommit_core::HeaderValue::Bool(flag) => Some(flag.to_string()),
            aftercommit_core::HeaderValue::F32(number) => Some(number.to_string()),
            aftercommit_core::HeaderValue::F64(number) => Some(number.to_string()),
            aftercommit_core::HeaderValue::Timestamp(seconds) => Some(seconds.to_string()),
            other => match other.as_bytes() {
                Some(bytes) => Some(percent_encode(&bytes, VALUE).to_string()),
                None => other.as_i64().map(|number| number.to_string()),
            },
        };
        let Some(text) = text else {
            headers.omitted += 1;
            continue;
        };
        match attribute_of(name).filter(|attribute| is_attribute_name(attribute)) {
            Some("time" | "datacontenttype") => {}
            Some(attribute) if text.is_empty() || headers.map.contains_key(format!("ce-{attribute}")) => {}
            Some(attribute) => headers.add_optional(&format!("ce-{attribute}"), &text),
            None => headers.add_optional(&format!("{OWN_PREFIX}{}", utf8_percent_encode(name, NAME)), &text),
        }
    }
}

/// CloudEvents' SDKs refuse an event with any other name.
fn is_attribute_name(name: &str) -> bool {
    let has_valid_characters = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    has_valid_characters && !name.is_empty() && name != "data"
}

fn encode(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, VALUE).into()
}

/// Whether it can be a header's value as it is.
fn is_plain(text: &str) -> bool {
    !text.trim().is_empty() && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

#[derive(Default)]
struct Builder {
    map: HeaderMap,
    optional_bytes: usize,
    optional_headers: usize,
    omitted: usize,
}

impl Builder {
    fn set(&mut self, name: &str, value: &str) {
        match (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value)) {
            (Ok(name), Ok(value)) => drop(self.map.append(name, value)),
            _ => self.omitted += 1,
        }
    }

    fn add_optional(&mut self, name: &str, value: &str) {
        let bytes = self.optional_bytes + name.len() + value.len();
        if bytes > MAX_OPTIONAL_BYTES || self.optional_headers == MAX_OPTIONAL_HEADERS {
            self.omitted += 1;
            return;
        }
        self.optional_bytes = bytes;
        self.optional_headers += 1;
        self.set(name, value);
    }
}
