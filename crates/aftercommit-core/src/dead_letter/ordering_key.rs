//! Records the key by which a consumer [ordered](crate::Delivery::ordering_key) a message, if it is not the message's own.
//!
//! A replay cannot derive it again, because it has neither the consumer's key function nor the message's partition.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use crate::headers::Headers;
use crate::message::Message;

/// The key as text. One that is empty, is not printable or starts with `base64:` is written as `base64:` and its encoding.
pub const HEADER: &str = "aftercommit-ordering-key";

const ENCODED: &str = "base64:";

/// Returns the recorded key.
#[must_use]
pub fn recorded(headers: &Headers) -> Option<Bytes> {
    let text = headers.get(HEADER)?.as_str()?;
    let decoded = text.strip_prefix(ENCODED).and_then(|encoded| STANDARD.decode(encoded).ok());
    Some(decoded.unwrap_or_else(|| text.into()).into())
}

/// Returns the recorded key, or else the message's own.
#[must_use]
pub fn of(message: &Message) -> Option<Bytes> {
    recorded(&message.headers).or_else(|| message.key.clone())
}

/// Records a key as text, which every broker's headers keep.
pub fn record(headers: &mut Headers, key: &[u8]) {
    let is_plain =
        |text: &&str| !(text.is_empty() || text.starts_with(ENCODED) || text.contains(char::is_control));
    match std::str::from_utf8(key).ok().filter(is_plain) {
        Some(text) => headers.set(HEADER, text),
        None => headers.set(HEADER, format!("{ENCODED}{}", STANDARD.encode(key))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_is_recorded_as_text_and_read_back_exactly() {
        let keys: [(&[u8], _); 5] = [
            ("größe 7".as_bytes(), "größe 7"),
            (b"", "base64:"),
            (b"\xff", "base64:/w=="),
            (b"a\n", "base64:YQo="),
            (b"base64:", "base64:YmFzZTY0Og=="),
        ];
        for (key, text) in keys {
            let mut message = Message::new("").with_key("own");
            record(&mut message.headers, key);
            assert_eq!(message.headers.get(HEADER).unwrap().as_str(), Some(text));
            assert_eq!(of(&message).unwrap(), key);
        }
    }
}
