//! Formats header values as text, for brokers with untyped headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::HeaderValue;

/// Matches the nesting that brokers with typed headers accept.
const MAX_DEPTH: usize = 64;

/// Lists and tables are nested more than 64 deep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("headers are nested more than 64 deep")]
pub struct TooDeep;

impl HeaderValue {
    /// Formats the value as readable text.
    ///
    /// Text and UTF-8 bytes are unchanged. Booleans are `true` or `false`, numbers are decimal (floats in the shortest
    /// form that parses back, a decimal as `19.99`) and timestamps are seconds. Lists, tables (in order), null and
    /// other bytes (`{"base64":"…"}`) are JSON, in which decimals are strings so that parsers do not read them as
    /// floats.
    ///
    /// # Errors
    /// [`TooDeep`] if lists and tables are nested too deeply.
    pub fn to_text(&self) -> Result<String, TooDeep> {
        if let Some(text) = self.as_str() {
            return Ok(text.to_owned());
        }
        if let Some(text) = scalar(self) {
            return Ok(text);
        }
        let mut out = String::new();
        write(self, &mut out, 1)?;
        Ok(out)
    }
}

/// Formats a scalar other than text, bytes or null.
fn scalar(value: &HeaderValue) -> Option<String> {
    Some(match value {
        HeaderValue::Bool(v) => v.to_string(),
        HeaderValue::F32(v) => format!("{v:?}"),
        HeaderValue::F64(v) => format!("{v:?}"),
        HeaderValue::Decimal { scale, value } => decimal(*scale, *value),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        value => value.as_i64()?.to_string(),
    })
}

fn decimal(scale: u8, value: u32) -> String {
    let scale = usize::from(scale);
    if scale == 0 {
        return value.to_string();
    }
    let digits = format!("{value:0>width$}", width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{whole}.{fraction}")
}

fn write(value: &HeaderValue, out: &mut String, depth: usize) -> Result<(), TooDeep> {
    if depth > MAX_DEPTH {
        return Err(TooDeep);
    }
    match value {
        HeaderValue::List(values) => {
            out.push('[');
            for (at, value) in values.iter().enumerate() {
                comma(at, out);
                write(value, out, depth + 1)?;
            }
            out.push(']');
        }
        HeaderValue::Table(table) => {
            out.push('{');
            for (at, (name, value)) in table.iter().enumerate() {
                comma(at, out);
                string(name, out);
                out.push(':');
                write(value, out, depth + 1)?;
            }
            out.push('}');
        }
        value => write_one(value, out),
    }
    Ok(())
}

fn write_one(value: &HeaderValue, out: &mut String) {
    if let Some(text) = value.as_str() {
        string(text, out);
    } else if let Some(text) = scalar(value) {
        if is_unquoted(value) { out.push_str(&text) } else { string(&text, out) }
    } else if let Some(bytes) = value.as_bytes() {
        out.push_str("{\"base64\":");
        string(&STANDARD.encode(bytes), out);
        out.push('}');
    } else {
        out.push_str("null");
    }
}

/// Whether JSON writes this scalar without quotation marks.
const fn is_unquoted(value: &HeaderValue) -> bool {
    match value {
        HeaderValue::F32(v) => v.is_finite(),
        HeaderValue::F64(v) => v.is_finite(),
        HeaderValue::Decimal { .. } => false,
        _ => true,
    }
}

fn comma(at: usize, out: &mut String) {
    if at > 0 {
        out.push(',');
    }
}

fn string(text: &str, out: &mut String) {
    // Unlike `serde_json::to_string`, this cannot fail.
    out.push_str(&serde_json::Value::from(text).to_string());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_value_type_has_a_text_form() {
        let bytes = |bytes: &'static [u8]| HeaderValue::Bytes(Bytes::from_static(bytes));
        let table = HeaderValue::Table(
            [
                (
                    "a".to_owned(),
                    HeaderValue::List(vec![HeaderValue::U8(1), HeaderValue::Null, bytes(b"\xff")]),
                ),
                ("a".to_owned(), HeaderValue::text("x\"\n")),
                ("d".to_owned(), HeaderValue::Decimal { scale: 2, value: 1999 }),
                ("n".to_owned(), HeaderValue::F64(f64::NAN)),
            ]
            .into_iter()
            .collect(),
        );
        for (value, text) in [
            (HeaderValue::Null, "null"),
            (HeaderValue::Bool(true), "true"),
            (HeaderValue::I8(-8), "-8"),
            (HeaderValue::U32(4_000_000_000), "4000000000"),
            (HeaderValue::F32(0.5), "0.5"),
            (HeaderValue::F64(1e300), "1e300"),
            (HeaderValue::Decimal { scale: 2, value: 1999 }, "19.99"),
            (HeaderValue::Decimal { scale: 3, value: 7 }, "0.007"),
            (HeaderValue::Decimal { scale: 0, value: 7 }, "7"),
            (HeaderValue::ShortText("short".into()), "short"),
            (bytes(b"text"), "text"),
            (bytes(b"\xff"), r#"{"base64":"/w=="}"#),
            (HeaderValue::Timestamp(1_700_000_000), "1700000000"),
            (HeaderValue::List(vec![]), "[]"),
            (table, r#"{"a":[1,null,{"base64":"/w=="}],"a":"x\"\n","d":"19.99","n":"NaN"}"#),
        ] {
            assert_eq!(value.to_text().as_deref(), Ok(text), "{value:?}");
        }
    }

    #[test]
    fn nesting_is_limited() {
        let mut nested = HeaderValue::Null;
        for depth in 1..=200 {
            nested = HeaderValue::List(vec![nested]);
            assert_eq!(nested.to_text().is_ok(), depth < MAX_DEPTH, "{depth}");
        }
    }

    proptest! {
        #[test]
        fn floats_parse_back(wide in any::<f64>(), narrow in any::<f32>()) {
            let text = |value: HeaderValue| value.to_text().unwrap();
            prop_assert!(text(HeaderValue::F64(wide)).parse::<f64>().unwrap().to_bits() == wide.to_bits() || wide.is_nan());
            prop_assert!(text(HeaderValue::F32(narrow)).parse::<f32>().unwrap().to_bits() == narrow.to_bits() || narrow.is_nan());
        }
    }
}
