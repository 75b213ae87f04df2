//! The statement that claims from one window of due events.

use std::time::{Duration, Instant};

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::driver::{ClaimRequest, Token};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::super::fault;
use super::{PgOutbox, row};
use crate::outbox_claim::{Found, Window, WindowStore};

#[async_trait]
impl WindowStore for PgOutbox {
    type Time = OffsetDateTime;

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
        let started = Instant::now();
        let (aggregates, destinations, kinds, anchors, heads, verified, horizons) =
            self.heads.columns(started);
        let may_search = self.heads.may_search(started);
        let query = sqlx::query(installed.outbox.claim.clone())
            .bind(token.as_str())
            .bind(lease.as_secs_f64())
            .bind(i64::try_from(wanted.limit).unwrap_or(i64::MAX))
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
            .bind(aggregates)
            .bind(destinations)
            .bind(kinds)
            .bind(anchors)
            .bind(heads)
            .bind(verified)
            .bind(horizons)
            .bind(may_search)
            .persistent(self.inbox.options().named_statements);
        let rows = self.run_durably(CALL, query).await?;
        let row::Claim { found, heads } =
            row::claim(&rows).map_err(|source| fault::error(Fault::Schema, CALL, source))?;
        let bytes: usize =
            found.events.iter().filter_map(|(_, event)| Some(event.message.body.as_ref()?.len())).sum();
        self.heads.record(heads, found.events.len() >= wanted.limit || bytes >= wanted.bytes, Instant::now());
        if may_search && found.end.is_some() {
            self.heads.record_search(started, started.elapsed());
        }
        Ok(found)
    }
}
