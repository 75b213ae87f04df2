//! The statement that claims from one window of due events.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::{ClaimRequest, Token};
use async_trait::async_trait;
use sqlx::Row as _;
use time::OffsetDateTime;

use super::super::fault;
use super::{PgOutbox, row};
use crate::outbox_claim::{Cursor, Found, ScanHint, Window, WindowStore};

#[async_trait]
impl WindowStore for PgOutbox {
    type Time = OffsetDateTime;

    fn scan_hint(&self) -> &ScanHint<Cursor<OffsetDateTime>> {
        &self.scan_hint
    }

    async fn claim_window(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<OffsetDateTime>,
    ) -> Result<Found<OffsetDateTime>, StoreError> {
        const CALL: &str = "claiming events";
        let ones = || wanted.destinations.ones();
        let installed = self.inbox.installation().await?;
        let query = sqlx::query(installed.outbox.claim.clone())
            .bind(token.as_str())
            .bind(lease.as_secs_f64())
            .bind(i64::try_from(wanted.most).unwrap_or(i64::MAX))
            .bind(wanted.orders.is_usually_kept())
            .bind(wanted.orders.exceptions())
            .bind(window.after.map(|(due, _)| due))
            .bind(window.after.map(|(_, position)| position))
            .bind(wanted.newer_than.map(|time| time.as_secs_f64()))
            .bind(wanted.destinations.is_only())
            .bind(ones().map(|one| one.name.as_str()).collect::<Vec<_>>())
            .bind(ones().map(|one| one.routing_key.as_str()).collect::<Vec<_>>())
            .bind(wanted.destinations.names().collect::<Vec<_>>())
            .bind(i64::try_from(wanted.bytes).unwrap_or(i64::MAX))
            .bind(wanted.refused)
            .bind(window.size)
            .bind(window.min_queues)
            .bind(installed.tables.unsequenced.as_str())
            .persistent(self.inbox.options().named_statements);
        let mut rows = self.run_durably(CALL, query).await?;
        // The window's end is a last row without an event.
        let end = rows.pop_if(|row| matches!(row.try_get::<Option<&str>, _>("event_id"), Ok(None)));
        let found = row::read_all(&rows)
            .and_then(|events| Ok(Found { events, end: end.as_ref().map(row::cursor).transpose()? }));
        found.map_err(|source| fault::error(Fault::Schema, CALL, source))
    }
}
