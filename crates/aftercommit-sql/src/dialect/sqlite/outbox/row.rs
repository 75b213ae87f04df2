//! Decodes the rows that outbox statements return.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::{Backlog, Claimed};
use bytes::Bytes;
use sqlx::Row;
use sqlx::sqlite::SqliteRow;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::outbox_claim::Cursor;
use crate::row::headers;

/// A claimed event and its position.
pub(super) fn read(row: &SqliteRow) -> Result<(i64, Claimed), sqlx::Error> {
    let mut message = Message::default();
    message.event_type = text(row, "event_type")?;
    message.schema_version = text(row, "schema_version")?;
    message.aggregate_id = text(row, "aggregate_id")?;
    message.trace_id = text(row, "trace_id")?;
    message.correlation_id = text(row, "correlation_id")?;
    message.key = row.try_get::<Option<Vec<u8>>, _>("partition_key")?.map(Bytes::from);
    message.headers = headers(text(row, "headers")?);
    message.native = headers(text(row, "native")?);
    message.body = row.try_get::<Option<Vec<u8>>, _>("payload")?.map(Bytes::from);
    message.occurred_at = time(row, "occurred_at")?;
    let destination = Destination {
        name: text(row, "destination")?.unwrap_or_default(),
        routing_key: text(row, "routing_key")?.unwrap_or_default(),
    };
    let mut event = Claimed::new(text(row, "event_id")?.unwrap_or_default(), destination, message);
    event.sequence = row.try_get("sequence")?;
    event.attempts = row.try_get::<i64, _>("attempts")?.try_into().unwrap_or(u32::MAX);
    event.claims = row.try_get::<i64, _>("claims")?.try_into().unwrap_or(u32::MAX);
    Ok((row.try_get("position")?, event))
}

pub(super) fn cursor(row: &SqliteRow) -> Result<Cursor<String>, sqlx::Error> {
    Ok((row.try_get("next_attempt_at")?, row.try_get("position")?))
}

/// Parses RFC 3339, or the format of SQLite's date functions as UTC. Any other format, written by another program,
/// gives `None`.
pub(super) fn time(row: &SqliteRow, column: &str) -> Result<Option<OffsetDateTime>, sqlx::Error> {
    let parsed = |at: &str| OffsetDateTime::parse(at, &Rfc3339).ok();
    Ok(text(row, column)?.and_then(|at| {
        let at = at.replacen(' ', "T", 1);
        parsed(&at).or_else(|| parsed(&format!("{at}Z")))
    }))
}

/// Whether the columns that identify and route an event are valid UTF-8.
pub(super) fn has_utf8_keys(row: &SqliteRow) -> bool {
    ["event_id", "destination", "routing_key", "aggregate_id"].into_iter().all(|column| {
        let bytes = row.try_get_unchecked::<Option<Vec<u8>>, _>(column);
        bytes.is_ok_and(|bytes| std::str::from_utf8(&bytes.unwrap_or_default()).is_ok())
    })
}

/// Decodes lossily, because SQLite does not validate UTF-8.
pub(super) fn text(row: &SqliteRow, column: &str) -> Result<Option<String>, sqlx::Error> {
    let bytes = row.try_get_unchecked::<Option<Vec<u8>>, _>(column)?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

pub(super) fn backlog(row: &SqliteRow) -> Result<Backlog, sqlx::Error> {
    Ok(Backlog {
        pending: row.try_get::<i64, _>(0)?.unsigned_abs(),
        failed: row.try_get::<i64, _>(1)?.unsigned_abs(),
        oldest: Duration::try_from_secs_f64(row.try_get::<Option<f64>, _>(2)?.unwrap_or_default())
            .unwrap_or_default(),
    })
}
