//! The expected text form of typed headers. Deliberately independent of the core's rendering, which it verifies.

use aftercommit_core::HeaderValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Converts a header value to what a broker with text-only headers delivers. Null stays null.
#[must_use]
pub fn as_text(value: HeaderValue) -> HeaderValue {
    match value {
        HeaderValue::Null => HeaderValue::Null,
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => HeaderValue::Text(bytes),
        value => HeaderValue::text(text(&value)),
    }
}

fn text(value: &HeaderValue) -> String {
    match value {
        HeaderValue::Bool(value) => value.to_string(),
        HeaderValue::F32(value) => value.to_string(),
        HeaderValue::F64(value) => value.to_string(),
        HeaderValue::Decimal { scale: 2, value } => format!("{}.{:02}", value / 100, value % 100),
        HeaderValue::ShortText(text) => text.clone(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        HeaderValue::List(_) | HeaderValue::Table(_) => json(value),
        // The tests send no other type.
        value => value.as_i64().unwrap_or_default().to_string(),
    }
}

/// Written by hand because `serde_json` would not preserve the order of a table.
fn json(value: &HeaderValue) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    match value {
        HeaderValue::Null => "null".to_owned(),
        HeaderValue::Decimal { .. } | HeaderValue::ShortText(_) => quoted(&text(value)),
        HeaderValue::List(values) => format!("[{}]", values.iter().map(json).collect::<Vec<_>>().join(",")),
        HeaderValue::Table(table) => {
            let fields = table.iter().map(|(name, value)| format!("{}:{}", quoted(name), json(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
        }
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => quoted(text),
            Err(_) => format!("{{\"base64\":{}}}", quoted(&STANDARD.encode(bytes))),
        },
        value => text(value),
    }
}
