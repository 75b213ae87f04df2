//! Decodes outbox rows by column name, without relying on a column's type or encoding.

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::admin::{OutboxEntry, Status};
use aftercommit_outbox::driver::Claimed;
use bytes::Bytes;
use time::OffsetDateTime;

use crate::executor::Row;
use crate::row::headers;

pub(crate) trait EventRow {
    fn bytes(&self, column: &str) -> Result<Option<Vec<u8>>, sqlx::Error>;

    fn int(&self, column: &str) -> Result<Option<i64>, sqlx::Error>;

    fn time(&self, column: &str) -> Result<Option<OffsetDateTime>, sqlx::Error>;

    /// Decodes lossily, because another program may have written bytes that are not UTF-8.
    fn text(&self, column: &str) -> Result<Option<String>, sqlx::Error> {
        Ok(self.bytes(column)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn count(&self, column: &str) -> Result<u32, sqlx::Error> {
        Ok(self.int(column)?.unwrap_or_default().try_into().unwrap_or(u32::MAX))
    }
}

/// An executor's row and the names of its columns. A column that it lacks is NULL.
pub(crate) struct NamedRow<'a> {
    pub(crate) names: &'a [&'a str],
    pub(crate) row: &'a Row,
}

impl NamedRow<'_> {
    fn get<T>(&self, column: &str, read: fn(&Row, usize) -> Option<T>) -> Option<T> {
        read(self.row, self.names.iter().position(|name| *name == column)?)
    }
}

impl EventRow for NamedRow<'_> {
    fn bytes(&self, column: &str) -> Result<Option<Vec<u8>>, sqlx::Error> {
        Ok(self.get(column, |row, at| row.bytes(at).map(Vec::from).or_else(|| row.text(at).map(Vec::from))))
    }

    fn int(&self, column: &str) -> Result<Option<i64>, sqlx::Error> {
        Ok(self.get(column, Row::int))
    }

    fn time(&self, column: &str) -> Result<Option<OffsetDateTime>, sqlx::Error> {
        Ok(self.get(column, Row::time))
    }
}

/// An event with the columns of [`Sizes`](crate::outbox_size::Sizes), and its position.
#[cfg(any(feature = "sqlx-mysql", feature = "sqlx-sqlite"))]
pub(crate) fn measured(row: &impl EventRow, max_payload: usize) -> Result<(i64, Claimed), sqlx::Error> {
    let (position, mut event) = claimed(row)?;
    let size = crate::outbox_size::Size::new(row.int("payload_size")?, row.int("metadata_size")?);
    size.record_in(&mut event, max_payload);
    Ok((position, event))
}

/// A claimed event and its position.
pub(crate) fn claimed(row: &impl EventRow) -> Result<(i64, Claimed), sqlx::Error> {
    let mut message = Message::default();
    message.event_type = row.text("event_type")?;
    message.schema_version = row.text("schema_version")?;
    message.aggregate_id = row.text("aggregate_id")?;
    message.trace_id = row.text("trace_id")?;
    message.correlation_id = row.text("correlation_id")?;
    message.key = row.bytes("partition_key")?.map(Bytes::from);
    message.headers = headers(row.text("headers")?);
    message.native = headers(row.text("native")?);
    message.body = row.bytes("payload")?.map(Bytes::from);
    message.occurred_at = row.time("occurred_at")?;
    let destination = Destination {
        name: row.text("destination")?.unwrap_or_default(),
        routing_key: row.text("routing_key")?.unwrap_or_default(),
    };
    let mut event = Claimed::new(row.text("event_id")?.unwrap_or_default(), destination, message);
    event.sequence = row.int("sequence")?;
    event.attempts = row.count("attempts")?;
    event.claims = row.count("claims")?;
    Ok((row.int("position")?.unwrap_or_default(), event))
}

pub(crate) fn entry(row: &NamedRow<'_>) -> Result<OutboxEntry, sqlx::Error> {
    let status = row.text("status")?.as_deref().and_then(Status::of).ok_or(sqlx::Error::RowNotFound)?;
    let destination = Destination {
        name: row.text("destination")?.unwrap_or_default(),
        routing_key: row.text("routing_key")?.unwrap_or_default(),
    };
    let mut entry = OutboxEntry::new(row.text("event_id")?.unwrap_or_default(), status, destination);
    entry.event_type = row.text("event_type")?;
    entry.aggregate_id = row.text("aggregate_id")?;
    entry.sequence = row.int("sequence")?;
    entry.occurred_at = row.time("occurred_at")?;
    entry.attempts = row.count("attempts")?;
    entry.claims = row.count("claims")?;
    entry.last_error = row.text("last_error")?;
    entry.next_attempt_at = row.time("next_attempt_at")?;
    entry.held_by = row.text("claim_token")?;
    entry.held_until = row.time("locked_until")?;
    entry.published_at = row.time("published_at")?;
    entry.waits_for = row.text("waits_for")?;
    entry.holds_up = row.text("holds_up")?;
    entry.size = row.int("size")?.map(i64::unsigned_abs);
    entry.position = row.int("position")?.unwrap_or_default();
    Ok(entry)
}
