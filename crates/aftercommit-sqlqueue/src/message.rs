//! Converts table rows to messages.

use aftercommit_core::driver::headers::json;
use aftercommit_core::{Headers, Message, Origin};
use bytes::Bytes;
use sqlx::Row as _;
use sqlx::sqlite::SqliteRow;
use time::{OffsetDateTime, UtcOffset};

/// The header that holds the raw text of headers that cannot be decoded.
const UNREADABLE: &str = "aftercommit-unreadable-headers";

/// Decodes a contents row. Never fails: a row written by another program is decoded as far as possible.
pub(crate) fn decode(row: &SqliteRow) -> Message {
    let mut message = Message::default();
    message.id = bytes(row, "message_id");
    message.event_type = text(row, "event_type");
    message.schema_version = text(row, "schema_version");
    message.aggregate_id = text(row, "aggregate_id");
    message.trace_id = text(row, "trace_id");
    message.correlation_id = text(row, "correlation_id");
    message.occurred_at = occurred(row);
    message.key = bytes(row, "key");
    message.headers = headers(row, "headers");
    message.native = headers(row, "native");
    message.body = bytes(row, "body");
    message.origin = Origin {
        destination: text(row, "exchange").unwrap_or_default(),
        routing_key: text(row, "routing_key"),
        position: number(row, "position").map(|position| position.to_string()),
    };
    message
}

fn bytes(row: &SqliteRow, column: &str) -> Option<Bytes> {
    row.try_get_unchecked::<Option<Vec<u8>>, _>(column).ok().flatten().map(Bytes::from)
}

/// SQLite does not validate that text is UTF-8.
fn text(row: &SqliteRow, column: &str) -> Option<String> {
    let bytes = row.try_get_unchecked::<Option<Vec<u8>>, _>(column).ok().flatten()?;
    Some(
        String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
    )
}

fn number(row: &SqliteRow, column: &str) -> Option<i64> {
    row.try_get::<Option<i64>, _>(column).ok().flatten()
}

fn headers(row: &SqliteRow, column: &str) -> Headers {
    let Some(text) = text(row, column) else { return Headers::new() };
    json::decode(&text).unwrap_or_else(|| {
        let mut headers = Headers::new();
        headers.append(UNREADABLE, text);
        headers
    })
}

fn occurred(row: &SqliteRow) -> Option<OffsetDateTime> {
    let at = OffsetDateTime::from_unix_timestamp(number(row, "occurred_at")?).ok()?;
    let nanos = number(row, "occurred_nanos").and_then(|nanos| u32::try_from(nanos).ok()).unwrap_or_default();
    let offset = number(row, "occurred_offset").and_then(|offset| i32::try_from(offset).ok());
    let offset = UtcOffset::from_whole_seconds(offset.unwrap_or_default()).ok()?;
    at.replace_nanosecond(nanos).ok()?.checked_to_offset(offset)
}
