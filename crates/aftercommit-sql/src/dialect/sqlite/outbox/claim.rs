//! The statements that claim from one window of due events.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_outbox::{ClaimRequest, Claimed, OutboxStore as _, Token, Unsent};
use async_trait::async_trait;
use serde_json::{Value, json};
use sqlx::sqlite::SqliteRow;
use sqlx::{Row as _, SqlStr};

use super::super::standalone;
use super::{SqliteOutbox, row};
use crate::outbox_claim::{BEFORE_ALL, Cursor, Found, ScanHint, Window, WindowStore};

pub(super) const CLAIM: &str = include_str!("claim.sql");

/// The last event of a full window. It has the parameters of [`CLAIM`].
pub(super) const WINDOW_END: &str =
    "SELECT next_attempt_at, position FROM ({window} LIMIT 1 OFFSET ?14 - 1) WHERE ?15 IS NOT NULL";

/// The placeholders of both statements, each before those that it contains.
const PARTS: [(&str, &str); 10] = [
    (
        "{next}",
        "CASE WHEN q.by_sequence THEN (SELECT position FROM {sequenced} AND {queue} AND sequence > q.key ORDER BY sequence LIMIT 1) \
         ELSE (SELECT position FROM {unsequenced} AND {queue} AND position > q.key \
         AND (claims > 0 OR next_attempt_at <= strftime('%Y-%m-%dT%H:%M:%fZ', 'now')) ORDER BY position LIMIT 1) END",
    ),
    // Two ranges, so that the index is entered at the cursor even if many events have its due time.
    (
        "{window}",
        "{due_events} AND next_attempt_at = ?12 AND position > ?13 \
         UNION ALL {due_events} AND next_attempt_at > max(coalesce(?12, ''), {since}) ORDER BY next_attempt_at, position",
    ),
    (
        "{due_events}",
        "SELECT next_attempt_at, position, aggregate_id, destination, sequence, attempts FROM {events} WHERE {due} AND {filters}",
    ),
    ("{queue}", "aggregate_id = q.aggregate_id AND destination = q.destination"),
    (
        "{sequenced}",
        "{events} INDEXED BY \"{prefix}outbox_events_unsent\" WHERE published_at IS NULL AND sequence IS NOT NULL",
    ),
    (
        "{unsequenced}",
        "{events} WHERE outcome IS NULL AND +sequence IS NULL AND aggregate_id IS NOT NULL AND attempts = 0",
    ),
    ("{first}", "ORDER BY aggregate_id, destination LIMIT 1"),
    (
        "{filters}",
        "?7 = ((destination, routing_key) IN (SELECT json_extract(value, '$[0]'), json_extract(value, '$[1]') FROM json_each(?8)) \
         OR destination IN (SELECT value FROM json_each(?9))) AND (?11 IS NULL OR ?11 = (attempts > 0))",
    ),
    ("{since}", "coalesce(strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '-' || ?6 || ' seconds'), '')"),
    ("{before_all}", BEFORE_ALL),
];

pub(super) fn template(statement: &str) -> String {
    PARTS.iter().fold(statement.to_owned(), |sql, (name, part)| sql.replace(name, part))
}

#[async_trait]
impl WindowStore for SqliteOutbox {
    type Time = String;

    fn scan_hint(&self) -> &ScanHint<Cursor<String>> {
        &self.scan_hint
    }

    async fn claim_window(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<String>,
    ) -> Result<Found<String>, StoreError> {
        const CALL: &str = "claiming events";
        let query = |sql: &SqlStr| {
            let ones = wanted.destinations.ones().map(|one| json!([one.name, one.routing_key]));
            sqlx::query(sql.clone())
                .bind(token.as_str())
                .bind(lease.as_secs_f64())
                .bind(i64::try_from(wanted.most).unwrap_or(i64::MAX))
                .bind(wanted.orders.is_usually_kept())
                .bind(Value::from(wanted.orders.exceptions()).to_string())
                .bind(wanted.newer_than.map(|time| time.as_secs_f64()))
                .bind(wanted.destinations.is_only())
                .bind(Value::from_iter(ones).to_string())
                .bind(Value::from_iter(wanted.destinations.names()).to_string())
                .bind(i64::try_from(wanted.bytes).unwrap_or(i64::MAX))
                .bind(wanted.refused)
                .bind(window.after.as_ref().map(|(due, _)| due.as_str()))
                .bind(window.after.as_ref().map(|(_, position)| *position))
                .bind(window.size)
                .bind(window.min_queues)
        };
        let queries = vec![query(&self.sql.window_end), query(&self.sql.claim)];
        let rows = standalone::run_all(&mut self.inbox.open().await?, CALL, queries).await?;
        let (end, rows): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.try_column("event_id").is_err());
        let (rows, non_utf8): (Vec<_>, Vec<_>) = rows.into_iter().partition(row::has_utf8_keys);
        let read = || {
            let events = rows.iter().map(|it| Ok((row::cursor(it)?, crate::outbox_row::claimed(it)?.1)));
            let events = events.collect::<Result<_, sqlx::Error>>()?;
            Ok(Found { events, end: end.first().map(row::cursor).transpose()? })
        };
        let mut found = read().map_err(|source| self.decode_error(CALL, source))?;
        if !non_utf8.is_empty() {
            self.fail_non_utf8(token, &non_utf8, &mut found.events).await?;
        }
        Ok(found)
    }
}

impl SqliteOutbox {
    /// Fails events whose keys are not UTF-8, because the relay could not record their results by id. Releases the
    /// other claimed events of their aggregates.
    async fn fail_non_utf8(
        &self,
        token: &Token,
        non_utf8: &[SqliteRow],
        events: &mut Vec<(Cursor<String>, Claimed)>,
    ) -> Result<(), StoreError> {
        const CALL: &str = "marking non-UTF-8 events as failed";
        const REASON: &str = "its id, aggregate id, destination or routing key is not UTF-8; append a corrected event and discard this one";
        let read: Result<Vec<_>, _> = non_utf8.iter().map(crate::outbox_row::claimed).collect();
        let read = read.map_err(|source| self.decode_error(CALL, source))?;
        let positions = Value::from_iter(read.iter().map(|(position, _)| *position)).to_string();
        let query =
            sqlx::query(self.sql.fail_non_utf8.clone()).bind(token.as_str()).bind(positions).bind(REASON);
        self.run(CALL, query).await?;
        for (_, event) in &read {
            tracing::error!(id = event.id.as_str(), "event failed and remains in the outbox: {REASON}");
        }
        let is_behind = |event: &Claimed| {
            let aggregate = &event.message.aggregate_id;
            event.sequence.is_some()
                && read.iter().any(|(_, failed)| failed.message.aggregate_id == *aggregate)
        };
        let behind: Vec<_> = events.extract_if(.., |(_, event)| is_behind(event)).collect();
        let behind: Vec<_> = behind.into_iter().map(|(_, event)| Unsent::behind(event.id)).collect();
        if !behind.is_empty() {
            self.put_back(token, &behind).await?;
        }
        Ok(())
    }
}
