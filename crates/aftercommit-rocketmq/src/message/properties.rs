//! Converts between headers and user properties.
//!
//! A property is non-empty UTF-8 without control characters. Any other header is sent as `aftercommit-base64-N` with the
//! value `NAME:VALUE`, both in base64, and restored on receipt.

use std::collections::BTreeMap;

use aftercommit_core::driver::headers::TooDeep;
use aftercommit_core::{HeaderValue, Headers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

const ESCAPED: &str = "aftercommit-base64-";

/// Copies of the message group and the trace context.
const DUPLICATES: [&str; 2] = ["__SHARDINGKEY", "TRACE_CONTEXT"];
/// System properties that the proxy passes as user properties. The broker would act on them in a copy.
const COMMANDS: [&str; 12] = [
    "__transactionId__",
    "CHECK_IMMUNITY_TIME_IN_SECONDS",
    "E_T",
    "INNER_BASE",
    "INNER_MULTI_DISPATCH",
    "INNER_NUM",
    "ORIGIN_GROUP",
    "PROPERTY_FORWARD_QUEUE_ID",
    "REDIRECT",
    "TIMER_ROLL_LABEL",
    "TRANS_OFFSET",
    "TRANSACTION_CHECK_TIMES",
];

/// Whether RocketMQ stores this text as it is.
pub(super) fn is_plain(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains(char::is_control)
}

/// Of several headers with one name, the last is kept. Null becomes empty text.
pub(super) fn write(headers: &Headers) -> Result<BTreeMap<String, String>, TooDeep> {
    let unique: BTreeMap<_, _> = headers.iter().collect();
    let mut properties = BTreeMap::new();
    for (number, (name, value)) in unique.into_iter().enumerate() {
        let value = match (value, value.as_bytes()) {
            (HeaderValue::Null, _) => Bytes::new(),
            (_, Some(bytes)) => bytes,
            (value, None) => value.to_text()?.into(),
        };
        let is_reserved = name.starts_with(ESCAPED) || DUPLICATES.contains(&name) || COMMANDS.contains(&name);
        match std::str::from_utf8(&value) {
            Ok(text) if is_plain(text) && is_plain(name) && !is_reserved => {
                properties.insert(name.to_owned(), text.to_owned())
            }
            _ => {
                let pair = format!("{}:{}", STANDARD.encode(name), STANDARD.encode(&value));
                properties.insert(format!("{ESCAPED}{number}"), pair)
            }
        };
    }
    Ok(properties)
}

/// Returns the headers, sorted by name, and the commands.
pub(super) fn read(properties: BTreeMap<String, String>) -> (Headers, Headers) {
    let (mut headers, mut commands) = (BTreeMap::new(), Headers::new());
    for (name, value) in properties {
        if COMMANDS.contains(&&*name) {
            commands.append(name, value);
        } else if !DUPLICATES.contains(&&*name) {
            let restored = name.starts_with(ESCAPED).then(|| unescape(&value)).flatten();
            let (name, value) = restored.unwrap_or_else(|| (name, value.into()));
            headers.insert(name, HeaderValue::Text(value));
        }
    }
    (headers.into_iter().collect(), commands)
}

fn unescape(pair: &str) -> Option<(String, Bytes)> {
    let (name, value) = pair.split_once(':')?;
    Some((String::from_utf8(STANDARD.decode(name).ok()?).ok()?, STANDARD.decode(value).ok()?.into()))
}
