//! JSON bodies as producers write them: plain, with a byte order mark, or in Schema Registry framing.

use std::borrow::Cow;

/// The deepest nesting of arrays and objects that is decoded. Deeper recursion could overflow the stack.
pub const MAX_JSON_DEPTH: usize = 127;

/// Returns the JSON text of a body as UTF-8, without validating it.
///
/// Removes Confluent Schema Registry framing (a zero byte and a 4-byte schema id) and a byte order mark. UTF-16 with a
/// byte order mark is converted. No JSON text starts with any of these.
#[must_use]
pub fn json_text(body: &[u8]) -> Cow<'_, [u8]> {
    let unframed = match body {
        [0, _, _, _, _, payload @ ..] => payload,
        _ => body,
    };
    let converted = match unframed {
        [0xef, 0xbb, 0xbf, text @ ..] => return Cow::Borrowed(text),
        [0xff, 0xfe, text @ ..] => from_utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => from_utf16(text, u16::from_be_bytes),
        _ => None,
    };
    converted.map_or(Cow::Borrowed(unframed), Cow::Owned)
}

fn from_utf16(text: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Vec<u8>> {
    let (units, []) = text.as_chunks() else { return None };
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().map(String::into_bytes)
}

/// Whether JSON text nests deeper than [`MAX_JSON_DEPTH`]. Use it to explain why decoding failed.
#[must_use]
pub fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json {
        match (in_string, byte) {
            (true, _) if is_escaped => is_escaped = false,
            (true, b'\\') => is_escaped = true,
            (_, b'"') => in_string = !in_string,
            (false, b'[' | b'{') if depth == MAX_JSON_DEPTH => return true,
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    proptest! {
        #[test]
        fn every_encoding_gives_the_same_text(value in ".{0,20}", schema: [u8; 4]) {
            let text = Value::from(value).to_string();
            let utf16 = |bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
            let encodings: [Vec<u8>; 4] =
                [text.clone().into(), format!("\u{feff}{text}").into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
            for body in encodings {
                prop_assert_eq!(&*json_text(&body), text.as_bytes());
                let framed = [&[0][..], &schema, &body].concat();
                prop_assert_eq!(&*json_text(&framed), text.as_bytes());
            }
        }
    }

    #[test]
    fn invalid_utf16_is_left_for_the_parser_to_reject() {
        for body in [&b"\xff\xfe1"[..], b"\xff\xfe\x00\xd8"] {
            assert_eq!(&*json_text(body), body);
        }
    }

    #[test]
    fn depth_limit_matches_the_parser() {
        for depth in [MAX_JSON_DEPTH, MAX_JSON_DEPTH + 1] {
            let json = format!(r#"{}"[\"[["{}"#, "[".repeat(depth), "]".repeat(depth));
            assert_eq!(is_too_deep(json.as_bytes()), depth > MAX_JSON_DEPTH);
            assert_eq!(serde_json::from_str::<Value>(&json).is_err(), depth > MAX_JSON_DEPTH);
        }
        assert!(!is_too_deep("[],".repeat(1000).as_bytes()));
    }
}
