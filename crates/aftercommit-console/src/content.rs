//! A message's headers and body as bounded text, with credentials masked.

use aftercommit_core::driver::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit_core::{HeaderValue, Headers, Message};
use askama::Template;

use crate::format::Number as _;

const MAX_TEXT_BYTES: usize = 64 * 1024;
const MAX_BINARY_BYTES: usize = 1024;
const MAX_HEADERS: usize = 200;
const MAX_INDENT: usize = 16;

const MASK: &str = "•••••• (masked)";

/// Parts of header names, without their separators.
const SECRET_NAMES: [&str; 15] = [
    "auth",
    "cookie",
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "apikey",
    "accesskey",
    "privatekey",
    "credential",
    "signature",
    "session",
    "jwt",
    "jaas",
];

/// The beginnings of HTTP credentials, a JSON Web Token and a PEM block.
const SECRET_VALUES: [&str; 4] = ["bearer ", "basic ", "eyj", "-----begin"];

#[derive(Template)]
#[template(path = "content.html")]
pub(crate) struct Content {
    headers: Vec<(String, String)>,
    omitted_headers: u64,
    body: Option<Body>,
    download: String,
}

struct Body {
    text: String,
    form: &'static str,
    size: u64,
    /// The number of bytes in `text`, if that is not all.
    shown: Option<u64>,
}

impl Content {
    pub(crate) fn new(message: &Message, download: String) -> Self {
        let all = message.headers.iter().chain(message.native.iter());
        let headers = all
            .take(MAX_HEADERS)
            .map(|(name, value)| (readable(name, MAX_FIELD), readable(&header(name, value), MAX_ERROR)));
        let omitted_headers =
            (message.headers.len() + message.native.len()).saturating_sub(MAX_HEADERS) as u64;
        Self {
            headers: headers.collect(),
            omitted_headers,
            body: message.body.as_deref().map(Body::new),
            download,
        }
    }
}

/// The labelled fields of a message's envelope.
pub(crate) fn envelope(message: &Message) -> [(&'static str, Option<String>); 4] {
    [
        ("Key", message.key.as_deref().map(bytes)),
        ("Schema version", message.schema_version.clone()),
        ("Trace id", message.trace_id.clone()),
        ("Correlation id", message.correlation_id.clone()),
    ]
}

/// Keeps the fields that have a value.
pub(crate) fn fields(
    all: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> Vec<(&'static str, String)> {
    all.into_iter().filter_map(|(name, value)| Some((name, readable(&value?, MAX_FIELD)))).collect()
}

fn header(name: &str, value: &HeaderValue) -> String {
    let name = name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "");
    let name = name.replace("authoriz", "auth").replace("authoris", "auth").replace("author", "");
    if SECRET_NAMES.iter().any(|part| name.contains(part)) {
        return MASK.to_owned();
    }
    let text = match value {
        HeaderValue::List(values) => {
            return format!("[{}]", Vec::from_iter(values.iter().map(|it| header("", it))).join(", "));
        }
        HeaderValue::Table(table) => return format!("{{{}}}", pairs(table)),
        HeaderValue::Null => "null".to_owned(),
        HeaderValue::Bool(value) => value.to_string(),
        HeaderValue::F32(value) => value.to_string(),
        HeaderValue::F64(value) => value.to_string(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        _ => value
            .as_i64()
            .map(|number| number.to_string())
            .or_else(|| value.as_bytes().as_deref().map(bytes))
            .unwrap_or_else(|| format!("{value:?}")),
    };
    let begins =
        |start: &&str| text.trim_start().get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start));
    let has_password = text
        .split_once("://")
        .and_then(|(_, rest)| rest.split('/').next()?.rsplit_once('@'))
        .is_some_and(|(user, _)| user.contains(':'));
    if SECRET_VALUES.iter().any(begins) || has_password { MASK.to_owned() } else { text }
}

fn pairs(table: &Headers) -> String {
    Vec::from_iter(table.iter().map(|(name, value)| format!("{name}: {}", header(name, value)))).join(", ")
}

/// As text if it is UTF-8, and otherwise in hexadecimal.
fn bytes(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes)
        .map_or_else(|_| format!("0x{}", hex::encode(&bytes[..bytes.len().min(MAX_ERROR)])), str::to_owned)
}

impl Body {
    fn new(body: &[u8]) -> Self {
        // Protobuf and Avro can be valid UTF-8.
        let text = std::str::from_utf8(body).ok().filter(|text| !text.contains('\0'));
        let (text, form, shown) = match text {
            Some(text)
                if text.len() <= MAX_TEXT_BYTES
                    && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() =>
            {
                (indent(text), "JSON", text.len())
            }
            Some(text) => {
                let end = text.floor_char_boundary(MAX_TEXT_BYTES);
                (text[..end].to_owned(), "text", end)
            }
            None => {
                let end = body.len().min(MAX_BINARY_BYTES);
                (body[..end].chunks(16).enumerate().map(dump_line).collect(), "binary", end)
            }
        };
        Self { text, form, size: body.len() as u64, shown: (shown < body.len()).then_some(shown as u64) }
    }
}

fn dump_line((line, bytes): (usize, &[u8])) -> String {
    let digits = Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" ");
    let text = String::from_iter(
        bytes.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }),
    );
    format!("{:04x}  {digits:47}  {text}\n", line * 16)
}

/// Changes only the whitespace of valid JSON. A parser would round numbers and drop repeated keys, which may be why the message failed.
fn indent(json: &str) -> String {
    let (mut out, mut depth, mut is_in_string, mut previous) = (String::new(), 0_usize, false, ' ');
    for c in json.chars() {
        if is_in_string {
            out.push(c);
            is_in_string = c != '"' || previous == '\\';
            // An escaped backslash escapes nothing.
            previous = if previous == '\\' { ' ' } else { c };
        } else if !c.is_whitespace() {
            let (has_opened, closes) = (matches!(previous, '{' | '['), matches!(c, '}' | ']'));
            depth = (depth + usize::from(has_opened)).saturating_sub(closes.into());
            if previous == ',' || has_opened != closes {
                out.push('\n');
                out.push_str(&"  ".repeat(depth.min(MAX_INDENT)));
            } else if previous == ':' {
                out.push(' ');
            }
            out.push(c);
            (is_in_string, previous) = (c == '"', c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_keeps_every_token() {
        let json = r#" {"n":12345678901234567890.10, "n":[[],{}],"s":"a\\","t":"\",{ :"}"#;
        let expected = "{\n  \"n\": 12345678901234567890.10,\n  \"n\": [\n    [],\n    {}\n  ],\n  \"s\": \"a\\\\\",\n  \"t\": \"\\\",{ :\"\n}";
        assert_eq!(indent(json), expected);
    }

    #[test]
    fn credentials_are_masked_by_name_and_by_value_at_any_depth() {
        for name in ["Authorization", "X-Api-Key", "x_amz_security_token", "Set-Cookie", "db.PASSWORD"] {
            assert_eq!(header(name, &HeaderValue::I64(7)), MASK, "{name}");
        }
        for value in ["Bearer abc", " basic abc", "eyJhbGciOi.e30.x", "amqp://app:pw@host/"] {
            assert_eq!(header("note", &HeaderValue::Bytes(value.into())), MASK, "{value}");
        }
        assert_eq!(header("Author", &"Ann".into()), "Ann");
        let mut table = Headers::new();
        table.append("secret", "x");
        table.append("url", "https://host:8443/a@b");
        let list = HeaderValue::List(vec![
            HeaderValue::Table(table),
            "Bearer x".into(),
            HeaderValue::Bytes(vec![255].into()),
        ]);
        assert_eq!(
            header("context", &list),
            format!("[{{secret: {MASK}, url: https://host:8443/a@b}}, {MASK}, 0xff]")
        );
    }

    #[test]
    fn bodies_are_bounded() {
        let text = Body::new("€".repeat(MAX_TEXT_BYTES).as_bytes());
        assert_eq!((text.form, text.shown), ("text", Some(MAX_TEXT_BYTES as u64 - 1)));
        let binary = Body::new(&b"\0<b>".repeat(1000));
        assert_eq!((binary.form, binary.shown, binary.text.lines().count()), ("binary", Some(1024), 64));
        assert_eq!(Body::new(b"").shown, None);
    }
}
