//! Header values in Kafka's two forms: bytes, or null.

use aftercommit_core::{HeaderValue, Headers};

use super::outgoing::Unsendable;

/// Headers as they travel: each value a text or null. Order and repeated names are kept.
pub(super) fn to_wire(headers: &Headers) -> Result<Headers, Unsendable> {
    headers.iter().map(|(name, value)| Ok((name.to_owned(), value_out(value)?))).collect()
}

fn value_out(value: &HeaderValue) -> Result<HeaderValue, Unsendable> {
    Ok(match value {
        HeaderValue::Null => HeaderValue::Null,
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => HeaderValue::Text(bytes.clone()),
        value => HeaderValue::text(value.to_text()?),
    })
}
