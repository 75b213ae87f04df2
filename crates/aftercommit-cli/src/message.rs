//! Prints messages safely: control characters are escaped and bodies are truncated.

use aftercommit::Message;
use aftercommit::core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit::core::{HeaderValue, Headers};
use serde_json::{Value, json};

use crate::output;

/// Limits on the part of a body that is shown.
const MAX_TEXT_BYTES: usize = 16 * 1024;
const MAX_HEX_BYTES: usize = 256;

/// Selects, by name, the headers to show.
pub(crate) type HeaderFilter = fn(&str) -> bool;

/// Prints `fields`, then the message's metadata, headers and body.
pub(crate) fn print(fields: Vec<(&'static str, String)>, message: &Message, is_shown: HeaderFilter) {
    let print = |name: &str, value: &str| output::out(format!("{name:16} {value}"));
    for (name, value) in fields {
        print(name, &value);
    }
    for (name, value) in extra_fields(message) {
        if let Some(value) = value {
            print(name, &escape_controls(&value));
        }
    }
    for (title, headers) in [("headers", &message.headers), ("native properties", &message.native)] {
        let shown = headers.iter().filter(|(name, _)| is_shown(name));
        let mut lines =
            shown.map(|(name, value)| format!("  {}: {}", escape_controls(name), text(value))).peekable();
        if lines.peek().is_some() {
            output::out(format!("{title}:"));
            lines.for_each(output::out);
        }
    }
    let Some(bytes) = &message.body else { return output::out("no body") };
    let preview = preview(bytes);
    let more = if preview.is_truncated { ", truncated (--raw writes all of it)" } else { "" };
    output::out(format!(
        "body, {} bytes, as {}{more}:\n{}",
        bytes.len(),
        preview.form,
        escape_controls(&preview.text)
    ));
}

/// Writes only the body, unmodified.
pub(crate) fn raw(message: &Message) {
    match &message.body {
        Some(body) => output::raw(body),
        None => output::err("the message has no body (null, not empty)"),
    }
}

/// Adds the message's metadata, headers and body to a JSON object.
pub(crate) fn add(message: &Message, is_shown: HeaderFilter, object: &mut Value) {
    for (name, value) in
        ["key", "schemaVersion", "traceId", "correlationId"].into_iter().zip(extra_fields(message))
    {
        object[name] = value.1.into();
    }
    object["headers"] = list(&message.headers, is_shown);
    object["nativeProperties"] = list(&message.native, is_shown);
    if let Some(bytes) = &message.body {
        let preview = preview(bytes);
        object["body"] = preview.text.into();
        object["bodyForm"] = preview.form.into();
        object["bodyIsCut"] = preview.is_truncated.into();
    }
}

/// The metadata that `list` omits.
fn extra_fields(message: &Message) -> [(&'static str, Option<String>); 4] {
    let key = message.key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned());
    [
        ("key", key),
        ("schema version", message.schema_version.clone()),
        ("trace id", message.trace_id.clone()),
        ("correlation id", message.correlation_id.clone()),
    ]
}

struct Preview {
    text: String,
    /// `text`, or `hex` if the body is not UTF-8.
    form: &'static str,
    is_truncated: bool,
}

fn preview(body: &[u8]) -> Preview {
    let Ok(all) = std::str::from_utf8(body) else {
        let text = hex::encode(&body[..body.len().min(MAX_HEX_BYTES)]);
        return Preview { text, form: "hex", is_truncated: body.len() > MAX_HEX_BYTES };
    };
    let part = &all[..all.floor_char_boundary(MAX_TEXT_BYTES)];
    Preview { text: part.to_owned(), form: "text", is_truncated: part.len() < all.len() }
}

/// Escapes control characters other than newline and tab.
fn escape_controls(text: &str) -> String {
    let needs_escape = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().fold(String::with_capacity(text.len()), |mut out, c| {
        if needs_escape(c) {
            out.extend(c.escape_default())
        } else {
            out.push(c)
        }
        out
    })
}

fn text(value: &HeaderValue) -> String {
    let text = match value.as_str() {
        Some(text) => text.to_owned(),
        None => json_of(value).to_string(),
    };
    readable(&text, MAX_FIELD)
}

/// If a table repeats a name, the last value wins.
fn json_of(value: &HeaderValue) -> Value {
    if let Some(text) = value.as_str() {
        return text.into();
    }
    match value {
        HeaderValue::Null => Value::Null,
        HeaderValue::Bool(value) => (*value).into(),
        HeaderValue::F32(value) => (*value).into(),
        HeaderValue::F64(value) => (*value).into(),
        HeaderValue::Timestamp(seconds) => (*seconds).into(),
        HeaderValue::List(values) => values.iter().map(json_of).collect(),
        HeaderValue::Table(values) => {
            values.iter().map(|(name, value)| (name.to_owned(), json_of(value))).collect()
        }
        value => {
            value.as_i64().map_or_else(|| readable(&format!("{value:?}"), MAX_FIELD).into(), Value::from)
        }
    }
}

/// A list in wire order, because a name may occur more than once.
fn list(headers: &Headers, is_shown: HeaderFilter) -> Value {
    let one = |(name, value): (&str, &HeaderValue)| json!({ "name": name, "value": json_of(value) });
    headers.iter().filter(|(name, _)| is_shown(name)).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_formatted_as_json() {
        let inner =
            [("k", HeaderValue::from("v"))].into_iter().fold(Headers::new(), |mut all, (name, value)| {
                all.append(name, value);
                all
            });
        let list = HeaderValue::List(vec![HeaderValue::I64(1), HeaderValue::F64(1.5), HeaderValue::Null]);
        assert_eq!(text(&list), "[1,1.5,null]");
        assert_eq!(json_of(&HeaderValue::Table(inner)), json!({ "k": "v" }));
        assert_eq!(text(&HeaderValue::from("a\nb")), "a\\nb");
    }

    #[test]
    fn body_preview_is_truncated_and_escapes_terminal_controls() {
        let small = preview(b"{\n\t\"a\": \"\x1b[2J\"}");
        assert_eq!(
            (escape_controls(&small.text).as_str(), small.is_truncated),
            ("{\n\t\"a\": \"\\u{1b}[2J\"}", false)
        );
        let large = preview("é".repeat(MAX_TEXT_BYTES).as_bytes());
        assert!(large.is_truncated && large.text.len() == MAX_TEXT_BYTES && large.form == "text");
        let binary = preview(&[0xff; 1000]);
        assert!(binary.is_truncated && binary.text.len() == 2 * MAX_HEX_BYTES && binary.form == "hex");
        assert!(!preview(b"").is_truncated);
    }
}
