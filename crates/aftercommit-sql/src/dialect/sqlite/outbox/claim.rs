//! The statements that claim from one window of due events.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_outbox::OutboxStore as _;
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token, Unsent};
use async_trait::async_trait;
use serde_json::{Value, json};
use sqlx::sqlite::SqliteRow;
use sqlx::{Row as _, SqlStr};

use super::super::standalone;
use super::{SqliteOutbox, row};
use crate::outbox_claim::{Cursor, Found, Window, WindowStore};

#[async_trait]
impl WindowStore for SqliteOutbox {
    type Time = String;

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
                .bind(i64::try_from(wanted.limit).unwrap_or(i64::MAX))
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
                .bind(i64::try_from(wanted.max_payload).unwrap_or(i64::MAX))
        };
        let queries = vec![query(&self.sql.window_end), query(&self.sql.claim)];
        let rows = standalone::run_all(&mut self.inbox.open().await?, CALL, queries).await?;
        let (end, rows): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.try_column("event_id").is_err());
        let (rows, non_utf8): (Vec<_>, Vec<_>) = rows.into_iter().partition(row::has_utf8_keys);
        let read = || {
            let events = rows
                .iter()
                .map(|it| Ok((row::cursor(it)?, crate::outbox_row::measured(it, wanted.max_payload)?.1)));
            let events = events.collect::<Result<_, sqlx::Error>>()?;
            Ok(Found { events, end: end.first().map(row::cursor).transpose()? })
        };
        let mut found = read().map_err(|source| self.inbox.decode_error(CALL, source))?;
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
        let read = read.map_err(|source| self.inbox.decode_error(CALL, source))?;
        let positions = Value::from_iter(read.iter().map(|(position, _)| *position)).to_string();
        let query =
            sqlx::query(self.sql.fail_non_utf8.clone()).bind(token.as_str()).bind(positions).bind(REASON);
        self.run(CALL, query).await?;
        for (_, event) in &read {
            tracing::error!(id = event.id.as_str(), "event failed and remains in the outbox: {REASON}");
        }
        let is_behind = |event: &Claimed| {
            let aggregate = &event.message.aggregate_id;
            aggregate.is_some() && read.iter().any(|(_, failed)| failed.message.aggregate_id == *aggregate)
        };
        let behind: Vec<_> = events.extract_if(.., |(_, event)| is_behind(event)).collect();
        let behind: Vec<_> = behind.into_iter().map(|(_, event)| Unsent::behind(event.id)).collect();
        if !behind.is_empty() {
            self.put_back(token, &behind).await?;
        }
        Ok(())
    }
}
