//! A message without its key and body, as JSON. Databases store this format, so it may only gain fields.
//!
//! Headers have the format of [`headers::json`](crate::headers::json). Times are nanoseconds since 1970, as text.

use bytes::Bytes;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::{Message, Origin};
use crate::headers::json::{read_table, table};
use crate::headers::{HeaderValue, Headers};

/// Encodes everything but the key and the body. A header that is nested more than 32 deep becomes text.
#[must_use]
pub fn encode(message: &Message) -> String {
    let time = |at: Option<OffsetDateTime>| at.map(|at| at.unix_timestamp_nanos().to_string());
    let mut fields = json!({
        "id_hex": message.id.as_ref().map(hex::encode),
        "event_type": message.event_type,
        "schema_version": message.schema_version,
        "aggregate_id": message.aggregate_id,
        "trace_id": message.trace_id,
        "correlation_id": message.correlation_id,
        "occurred_at": time(message.occurred_at),
        "published_at": time(message.published_at),
        "headers": write_headers(&message.headers),
        "native": write_headers(&message.native),
        "commands": write_headers(&message.commands),
        "origin": write_origin(&message.origin),
        "id_origins": Value::from_iter(message.id_origins.iter().map(write_origin)),
    });
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty));
    }
    fields.to_string()
}

/// Decodes the output of [`encode`]. Returns `None` for any other input.
#[must_use]
pub fn decode(text: &str) -> Option<Message> {
    let fields: Value = serde_json::from_str(text).ok()?;
    let text = |name| optional(&fields[name], read_text);
    let time = |name| {
        optional(&fields[name], |at| {
            OffsetDateTime::from_unix_timestamp_nanos(at.as_str()?.parse().ok()?).ok()
        })
    };
    let headers = |name| optional(&fields[name], read_table).map(Option::unwrap_or_default);
    let id_origins =
        optional(&fields["id_origins"], |all| all.as_array()?.iter().map(read_origin).collect())?;
    Some(Message {
        id: optional(&fields["id_hex"], |id| hex::decode(id.as_str()?).ok().map(Bytes::from))?,
        event_type: text("event_type")?,
        schema_version: text("schema_version")?,
        aggregate_id: text("aggregate_id")?,
        trace_id: text("trace_id")?,
        correlation_id: text("correlation_id")?,
        occurred_at: time("occurred_at")?,
        published_at: time("published_at")?,
        headers: headers("headers")?,
        native: headers("native")?,
        commands: headers("commands")?,
        origin: read_origin(&fields["origin"])?,
        id_origins: id_origins.unwrap_or_default(),
        ..Message::default()
    })
}

fn write_headers(headers: &Headers) -> Value {
    let entry = |(name, value): (&str, &HeaderValue)| {
        let alone = table(&Headers::from_iter([(name.to_owned(), value.clone())]), 0);
        alone
            .map_or_else(|_too_deep| json!([name, "text", format!("{value:?}")]), |mut alone| alone[0].take())
    };
    table(headers, 0).unwrap_or_else(|_too_deep| headers.iter().map(entry).collect())
}

fn write_origin(origin: &Origin) -> Value {
    json!({ "destination": origin.destination, "routing_key": origin.routing_key, "position": origin.position })
}

fn read_origin(origin: &Value) -> Option<Origin> {
    Some(Origin {
        destination: read_text(&origin["destination"])?,
        routing_key: optional(&origin["routing_key"], read_text)?,
        position: optional(&origin["position"], read_text)?,
    })
}

fn read_text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// Returns `None` for an invalid value, and `Some(None)` for a missing one.
#[expect(clippy::option_option, reason = "callers propagate the outer one")]
fn optional<T>(value: &Value, read: impl FnOnce(&Value) -> Option<T>) -> Option<Option<T>> {
    if value.is_null() { Some(None) } else { read(value).map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"id_hex":"00ff","event_type":"a\u0000","schema_version":"2","aggregate_id":"7","trace_id":"t",
        "correlation_id":"c","occurred_at":"-1","published_at":"1000000001","headers":[["h","u8",1],["h","text-hex","ff"]],
        "native":[["priority","u8",9]],"commands":[["expiration","short","5"]],
        "origin":{"destination":"","routing_key":"orders","position":null},
        "id_origins":[{"destination":"orders","routing_key":null,"position":"3/17"}]}"#;

    #[test]
    fn stored_form_keeps_every_field() {
        let message = decode(STORED).unwrap();
        assert_eq!(message.id.as_deref(), Some(&b"\x00\xff"[..]));
        assert_eq!(message.published_at.unwrap().nanosecond(), 1);
        assert_eq!(encode(&message).parse::<Value>().unwrap(), STORED.parse::<Value>().unwrap());
        let empty = Message::default();
        assert_eq!(format!("{:?}", decode(&encode(&empty)).unwrap()), format!("{empty:?}"));
    }

    #[test]
    fn invalid_fields_are_refused() {
        for text in ["", "[]", "{}", &STORED.replace("00ff", "0"), &STORED.replace("\"u8\"", "\"u7\"")] {
            assert!(decode(text).is_none(), "{text}");
        }
    }

    #[test]
    fn header_that_is_too_deep_becomes_text() {
        let mut message = Message::default();
        message
            .headers
            .set("deep", (0..40).fold(HeaderValue::U8(77), |inner, _| HeaderValue::List(vec![inner])));
        message.headers.set("flat", HeaderValue::U8(1));
        let headers = decode(&encode(&message)).unwrap().headers;
        assert!(headers.get("deep").unwrap().as_str().unwrap().contains("77"));
        assert_eq!(headers.get("flat"), Some(&HeaderValue::U8(1)));
    }
}
