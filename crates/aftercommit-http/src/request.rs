//! The headers that describe one message: CloudEvents' binary mode, the trace context and the message's own.
//!
//! A producer chooses their content, so every value is percent-encoded or checked, and their size is limited.

use std::borrow::Cow;
use std::collections::HashMap;

use aftercommit_core::Headers;
use aftercommit_core::driver::trace;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::event::{Event, Header, TRACE_HEADERS, is_plain};

/// What CloudEvents' HTTP binding encodes, besides everything outside ASCII.
const VALUE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

const OWN_PREFIX: &str = "aftercommit-header-";

/// The limits of the optional headers. Common servers refuse more than 8 KiB or 100 headers in all.
const MAX_OPTIONAL_BYTES: usize = 4 << 10;
const MAX_OPTIONAL_HEADERS: usize = 50;

/// Enough for a request without headers of the message's own.
const USUAL_HEADERS: usize = 20;

pub(crate) fn describe(event: &Event<'_>) -> HeaderMap {
    let mut headers = Builder { map: HeaderMap::with_capacity(USUAL_HEADERS), ..Builder::default() };
    headers.set(CONTENT_TYPE.as_str(), event.content_type(|| event.json().is_some()));
    if let Some(encoding) = event.encoding {
        headers.set(CONTENT_ENCODING.as_str(), encoding);
    }
    headers.set("aftercommit-attempt", &event.attempt.to_string());
    headers.set("aftercommit-last-attempt", if event.is_last_attempt { "true" } else { "false" });
    add_trace_context(&mut headers, &event.message.headers);
    // Some SDKs take any request with `ce-` headers for binary mode, whatever its content type.
    let is_binary_mode = !event.is_declared_structured();
    if is_binary_mode {
        add_attributes(&mut headers, event);
    }
    add_own_headers(&mut headers, event, is_binary_mode);
    if headers.omitted > 0 {
        headers.set("aftercommit-omitted-headers", &headers.omitted.to_string());
    }
    headers.map
}

/// The headers of a request that has no single message.
pub(crate) fn trace_context() -> HeaderMap {
    let mut headers = Builder::default();
    add_trace_context(&mut headers, &Headers::new());
    headers.map
}

fn add_attributes(headers: &mut Builder, event: &Event<'_>) {
    let envelope = event.envelope();
    for (name, value) in event.required(envelope.as_ref()) {
        headers.set(&format!("ce-{name}"), &encode(value.as_bytes()));
    }
    for (name, value) in event.optional(envelope.as_ref()) {
        headers.add_optional(&format!("ce-{name}"), &encode(value.as_bytes()));
    }
}

/// The consumer's span is the parent, if there is one.
fn add_trace_context(headers: &mut Builder, own: &Headers) {
    let none = Headers::new();
    let current = trace::with_current_context(&none);
    for name in TRACE_HEADERS {
        let value = current.get(name).or_else(|| own.get(name));
        if let Some(text) = value.and_then(|value| value.as_str()).filter(|text| is_plain(text)) {
            headers.add_optional(name, text);
        }
    }
}

fn add_own_headers(headers: &mut Builder, event: &Event<'_>, is_binary_mode: bool) {
    let mut others = Vec::new();
    for header in event.headers() {
        match header {
            Header::Extension(name, value) => {
                let name = format!("ce-{name}");
                if is_binary_mode && !headers.map.contains_key(&name) {
                    headers.add_optional(&name, &encode(&value));
                }
            }
            Header::Other(name, value) => others.push((portable(name), name, value)),
            Header::Omitted => headers.omitted += 1,
        }
    }
    // A server would join the values of two headers that get the same name. One whose name needs no change has it first.
    others.sort_by_key(|(portable, name, _)| !portable.eq_ignore_ascii_case(name));
    let mut owners = HashMap::new();
    for (portable, name, value) in &others {
        let owner: &str = owners.entry(portable).or_insert(*name);
        if owner.eq_ignore_ascii_case(name) {
            headers.add_optional(&format!("{OWN_PREFIX}{portable}"), &encode(value));
        } else {
            headers.omitted += 1;
        }
    }
}

/// nginx drops a header whose name has anything but letters, digits and hyphens, and gunicorn one with an underscore.
fn portable(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect()
}

fn encode(bytes: &[u8]) -> Cow<'_, str> {
    percent_encode(bytes, VALUE).into()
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
