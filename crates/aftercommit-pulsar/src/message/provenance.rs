//! Metadata of the first publish, which Pulsar replaces in a copy. Retries and dead letters carry it in properties.

use std::collections::HashMap;

use aftercommit_core::{HeaderValue, Headers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::native;

/// In base64. Not in Pulsar's own field, where it would name a schema of the copy's topic.
const SCHEMA_VERSION: &str = "aftercommit-original-schema-version";
const NUMBERS: [(&str, &str); 2] = [
    (native::PUBLISH_TIME, "aftercommit-original-publish-time"),
    (native::SEQUENCE_ID, "aftercommit-original-sequence-id"),
];
const TEXTS: [(&str, &str); 2] = [
    (native::PRODUCER_NAME, "aftercommit-original-producer-name"),
    (native::REPLICATED_FROM, "aftercommit-original-replicated-from"),
];

/// How much of the first publish a message carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// It is a new message.
    None,
    /// Only what decoding needs, for a copy that is too large with more.
    Schema,
    Full,
}

impl Provenance {
    pub(crate) fn write(self, native: &Headers, properties: &mut HashMap<String, String>) {
        if self == Self::None {
            return;
        }
        if let Some(version) = native.get(native::SCHEMA_VERSION).and_then(HeaderValue::as_bytes) {
            properties.insert(SCHEMA_VERSION.to_owned(), STANDARD.encode(version));
        }
        if self == Self::Full {
            for (name, property) in NUMBERS.into_iter().chain(TEXTS) {
                if let Some(text) = native.get(name).and_then(|value| value.to_text().ok()) {
                    properties.insert(property.to_owned(), text);
                }
            }
        }
    }
}

/// Moves what a copy carries from its headers to the native properties.
pub(super) fn restore(headers: &mut Headers, native: &mut Headers) {
    let mut carried = |property| headers.remove(property).and_then(|value| value.as_str().map(str::to_owned));
    if let Some(version) = carried(SCHEMA_VERSION).and_then(|text| STANDARD.decode(text).ok()) {
        native.set(native::SCHEMA_VERSION, HeaderValue::Bytes(version.into()));
    }
    for (name, property) in NUMBERS {
        if let Some(text) = carried(property) {
            native.set(name, text.parse().map_or_else(|_| HeaderValue::text(&*text), HeaderValue::I64));
        }
    }
    for (name, property) in TEXTS {
        if let Some(text) = carried(property) {
            native.set(name, HeaderValue::text(text));
        }
    }
}
