//! The statement that claims from one window of due events.

use std::time::{Duration, Instant};

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::driver::{ClaimRequest, Token};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::postgres::{PgArguments, PgRow, Postgres};
use sqlx::query::Query;
use time::OffsetDateTime;

use super::super::fault;
use super::{PgOutbox, row};
use crate::outbox_claim::{Found, Window, WindowStore, is_narrow};

const CALL: &str = "claiming events";

/// A run of `claim.sql`.
pub(super) struct Search<'a> {
    pub(super) query: Query<'a, Postgres, PgArguments>,
    pub(super) outcome: Outcome,
}

/// Reads the rows of a [`Search`].
pub(super) struct Outcome {
    started: Instant,
    may_search: bool,
    /// Whether the window begins with the first of all due events.
    is_first_window: bool,
}

impl Outcome {
    /// Returns the events, and remembers the heads.
    pub(super) fn record(
        self,
        outbox: &PgOutbox,
        rows: &[PgRow],
        wanted: &ClaimRequest<'_>,
    ) -> Result<row::Claim, StoreError> {
        let (claim, heads) = row::claim(rows, wanted.max_payload)
            .map_err(|source| fault::error(Fault::Schema, CALL, source))?;
        let events = &claim.found.events;
        let bytes: usize = events.iter().map(|(_, event)| event.size).sum();
        let is_full = events.len() >= wanted.limit || bytes >= wanted.bytes;
        let has_seen_all = self.is_first_window && claim.found.end.is_none();
        if has_seen_all && !is_full {
            outbox.heads.forget();
        } else {
            outbox.heads.record(heads, is_full, Instant::now());
        }
        if self.may_search && claim.found.end.is_some() {
            outbox.heads.record_search(self.started, self.started.elapsed());
        }
        Ok(claim)
    }
}

impl PgOutbox {
    pub(super) fn search<'a>(
        &self,
        sql: SqlStr,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<OffsetDateTime>,
    ) -> Search<'a> {
        let ones = || wanted.destinations.ones();
        let started = Instant::now();
        let (aggregates, destinations, kinds, anchors, heads, verified, horizons) =
            self.heads.columns(started);
        let may_search = self.heads.may_search(started);
        let query = sqlx::query(sql)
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
            .bind(i64::try_from(wanted.max_payload).unwrap_or(i64::MAX))
            .persistent(self.inbox.options().named_statements);
        let is_first_window = window.after.is_none() && !is_narrow(wanted);
        Search { query, outcome: Outcome { started, may_search, is_first_window } }
    }
}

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
        let sql = self.inbox.installation().await?.outbox.claim.clone();
        let Search { query, outcome } = self.search(sql, token, lease, wanted, window);
        let rows = self.run_durably(CALL, query).await?;
        Ok(outcome.record(self, &rows, wanted)?.found)
    }
}
