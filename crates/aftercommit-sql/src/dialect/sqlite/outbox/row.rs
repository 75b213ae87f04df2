//! Decodes the rows that outbox statements return.

use sqlx::Row;
use sqlx::sqlite::SqliteRow;
use time::OffsetDateTime;

use crate::clock::parse_time;
use crate::outbox_claim::Cursor;
use crate::outbox_row::EventRow;

pub(super) fn cursor(row: &SqliteRow) -> Result<Cursor<String>, sqlx::Error> {
    Ok((row.try_get("next_attempt_at")?, row.try_get("position")?))
}

impl EventRow for SqliteRow {
    fn bytes(&self, column: &str) -> Result<Option<Vec<u8>>, sqlx::Error> {
        self.try_get_unchecked(column)
    }

    fn int(&self, column: &str) -> Result<Option<i64>, sqlx::Error> {
        self.try_get(column)
    }

    fn time(&self, column: &str) -> Result<Option<OffsetDateTime>, sqlx::Error> {
        Ok(self.text(column)?.as_deref().and_then(parse_time))
    }
}

/// Whether the columns that identify and route an event are valid UTF-8.
pub(super) fn has_utf8_keys(row: &SqliteRow) -> bool {
    ["event_id", "destination", "routing_key", "aggregate_id"].into_iter().all(|column| {
        let bytes = row.try_get_unchecked::<Option<Vec<u8>>, _>(column);
        bytes.is_ok_and(|bytes| std::str::from_utf8(&bytes.unwrap_or_default()).is_ok())
    })
}
