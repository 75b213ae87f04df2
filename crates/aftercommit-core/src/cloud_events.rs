//! CloudEvents 1.0, in binary mode (attributes in headers) and structured mode (attributes in a JSON body).

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::headers::HeaderValue;
use crate::message::Message;
use crate::{body, envelope};

/// The header prefixes that the protocol bindings and their SDKs use.
pub(crate) const PREFIXES: [&str; 5] = ["cloudEvents:", "cloudEvents_", "ce_", "ce-", "CE_"];

/// The attributes of an event that correspond to fields of a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attributes {
    /// The attribute `type`.
    pub event_type: String,
    /// The attribute `time`, if it is present and valid.
    pub time: Option<OffsetDateTime>,
}

impl Attributes {
    /// Reads the headers of an event in binary mode. Returns `None` for any other message.
    #[must_use]
    pub fn from_headers(message: &Message) -> Option<Self> {
        let is_type =
            |name: &&str| name.strip_suffix("type").is_some_and(|prefix| PREFIXES.contains(&prefix));
        let name = message.headers.iter().map(|(name, _)| name).find(is_type)?;
        let time = message.headers.get(&name.replace("type", "time")).and_then(envelope::time);
        Some(Self { event_type: envelope::text(&message.headers, name)?, time })
    }

    /// Parses the body of an event in structured mode. Returns `None` for any other message.
    #[must_use]
    pub fn from_body(message: &Message) -> Option<Self> {
        let event = structured(message)?;
        let time = event["time"].as_str().and_then(|time| OffsetDateTime::parse(time, &Rfc3339).ok());
        Some(Self { event_type: event["type"].as_str()?.to_owned(), time })
    }
}

/// Returns the attribute that a header carries in binary mode, such as `id` for `ce_id`.
#[must_use]
pub fn attribute_of(header: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| header.strip_prefix(prefix))
}

/// Whether the content type declares an event in structured mode.
#[must_use]
pub fn is_declared_structured(message: &Message) -> bool {
    let content_type = message.native.get("content_type").and_then(HeaderValue::as_str);
    content_type.is_some_and(|content_type| content_type.starts_with("application/cloudevents+json"))
}

/// Whether a message's parsed body is an event in structured mode.
pub(crate) fn is_structured(message: &Message, body: &Value) -> bool {
    body["specversion"].is_string() || (body.is_object() && is_declared_structured(message))
}

/// Parses an event in structured mode. Many producers send it as `application/json` or without a content type, so a
/// `specversion` in the body also identifies it.
#[must_use]
pub fn structured(message: &Message) -> Option<Value> {
    let event: Value = serde_json::from_slice(&body::json_text(message.body.as_deref()?)).ok()?;
    is_structured(message, &event).then_some(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "1970-01-02T00:00:00Z";

    fn created() -> Option<Attributes> {
        let time = OffsetDateTime::from_unix_timestamp(86_400).ok();
        Some(Attributes { event_type: "order.created".into(), time })
    }

    #[test]
    fn binary_mode_is_read_under_every_prefix() {
        for prefix in PREFIXES {
            let mut message = Message::new("");
            message.headers.append("content-type", "text/plain");
            assert_eq!(Attributes::from_headers(&message), None);
            message.headers.append(format!("{prefix}type"), "order.created");
            message.headers.append(format!("{prefix}time"), TIME);
            assert_eq!(Attributes::from_headers(&message), created(), "{prefix}");
        }
    }

    #[test]
    fn structured_mode_needs_a_version_or_the_content_type() {
        let event = |version| Message::new(format!(r#"{{{version}"type":"order.created","time":"{TIME}"}}"#));
        assert_eq!(Attributes::from_body(&event(r#""specversion":"1.0","#)), created());
        let mut unversioned = event("");
        assert_eq!(Attributes::from_body(&unversioned), None);
        unversioned.native.append("content_type", "application/cloudevents+json; charset=utf-8");
        assert_eq!(Attributes::from_body(&unversioned), created());
        assert_eq!(Attributes::from_body(&Message::new("[")), None);
    }
}
