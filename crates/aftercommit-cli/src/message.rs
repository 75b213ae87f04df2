//! Messages for readers: whatever is in them, it moves no cursor and has an end.

use std::fmt::Write as _;

use aftercommit::Message;
use aftercommit::core::dead_letter::{MAX_FIELD, readable};
use aftercommit::core::{HeaderValue, Headers};
use serde_json::{Value, json};

use crate::output;

/// The most bytes of a body that are shown as text, and as numbers.
const TEXT: usize = 16 * 1024;
const NUMBERS: usize = 256;

/// Headers by their names, where some are not the producer's.
pub(crate) type IsShown = fn(&str) -> bool;

/// What is known of a message beside it, and then the message.
pub(crate) fn print(fields: Vec<(&'static str, String)>, message: &Message, is_shown: IsShown) {
    let print = |name: &str, value: &str| output::out(format!("{name:16} {value}"));
    for (name, value) in fields {
        print(name, &value);
    }
    for (name, value) in more(message) {
        if let Some(value) = value {
            print(name, &harmless(&value));
        }
    }
    for (title, headers) in [("headers", &message.headers), ("native properties", &message.native)] {
        let shown = headers.iter().filter(|(name, _)| is_shown(name));
        let mut lines =
            shown.map(|(name, value)| format!("  {}: {}", harmless(name), text(value))).peekable();
        if lines.peek().is_some() {
            output::out(format!("{title}:"));
            lines.for_each(output::out);
        }
    }
    let Some(bytes) = &message.body else { return output::out("no body") };
    let shown = shown(bytes);
    let more = if shown.is_cut { ", the beginning (--raw writes all)" } else { "" };
    output::out(format!("body, {} bytes, as {}{more}:\n{}", bytes.len(), shown.form, harmless(&shown.text)));
}

/// The bytes of the body, and nothing else.
pub(crate) fn raw(message: &Message) {
    match &message.body {
        Some(body) => output::raw(body),
        None => output::err("this message has no body, which is not the same as an empty one"),
    }
}

/// Adds the message to what is known beside it.
pub(crate) fn add(message: &Message, is_shown: IsShown, object: &mut Value) {
    for (name, value) in ["key", "schemaVersion", "traceId", "correlationId"].into_iter().zip(more(message)) {
        object[name] = value.1.into();
    }
    object["headers"] = list(&message.headers, is_shown);
    object["nativeProperties"] = list(&message.native, is_shown);
    if let Some(bytes) = &message.body {
        let shown = shown(bytes);
        object["body"] = shown.text.into();
        object["bodyForm"] = shown.form.into();
        object["bodyIsCut"] = shown.is_cut.into();
    }
}

/// What a list has no room for.
fn more(message: &Message) -> [(&'static str, Option<String>); 4] {
    let key = message.key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned());
    [
        ("key", key),
        ("schema version", message.schema_version.clone()),
        ("trace id", message.trace_id.clone()),
        ("correlation id", message.correlation_id.clone()),
    ]
}

/// What is shown of a body.
struct Shown {
    text: String,
    /// `text`, or `hex` where it is none.
    form: &'static str,
    /// Whether there is more.
    is_cut: bool,
}

fn shown(body: &[u8]) -> Shown {
    let Ok(all) = std::str::from_utf8(body) else {
        let text = body.iter().take(NUMBERS).fold(String::new(), |mut text, byte| {
            // Writing to a String does not fail.
            let _ = write!(text, "{byte:02x}");
            text
        });
        return Shown { text, form: "hex", is_cut: body.len() > NUMBERS };
    };
    let part = &all[..all.floor_char_boundary(TEXT)];
    Shown { text: part.to_owned(), form: "text", is_cut: part.len() < all.len() }
}

/// Control characters as escapes, but for the ends of lines and tabs.
fn harmless(text: &str) -> String {
    let is_harmful = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().fold(String::with_capacity(text.len()), |mut out, c| {
        if is_harmful(c) {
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

/// As JSON has it. A table has each name once there, the last one.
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

/// In the order of the wire: a name may be there twice.
fn list(headers: &Headers, is_shown: IsShown) -> Value {
    let one = |(name, value): (&str, &HeaderValue)| json!({ "name": name, "value": json_of(value) });
    headers.iter().filter(|(name, _)| is_shown(name)).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_shown_as_json_has_them() {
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
    fn a_body_is_shown_up_to_a_bound_and_moves_no_cursor() {
        let small = shown(b"{\n\t\"a\": \"\x1b[2J\"}");
        assert_eq!((harmless(&small.text).as_str(), small.is_cut), ("{\n\t\"a\": \"\\u{1b}[2J\"}", false));
        let large = shown("é".repeat(TEXT).as_bytes());
        assert!(large.is_cut && large.text.len() == TEXT && large.form == "text");
        let odd = shown(&[0xff; 1000]);
        assert!(odd.is_cut && odd.text.len() == 2 * NUMBERS && odd.form == "hex");
        assert!(!shown(b"").is_cut);
    }
}
