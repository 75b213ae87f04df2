//! The statement that claims from one window of due events.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::{ClaimRequest, Token};
use async_trait::async_trait;
use sqlx::Row as _;
use time::OffsetDateTime;

use super::super::fault;
use super::{PgOutbox, row};
use crate::outbox_claim::{BEFORE_ALL, Cursor, Found, ScanHint, Window, WindowStore};

/// The next events of the queue `q`. A scheduled event without a sequence is not in its queue yet.
const NEXT: &str = "CASE WHEN q.by_sequence THEN ARRAY(SELECT ctid FROM {events} WHERE {sequenced} AND {queue} \
    AND sequence > q.key ORDER BY destination, sequence LIMIT {count}) \
    ELSE ARRAY(SELECT ctid FROM {events} WHERE {unsequenced} AND {queue} AND position > q.key \
    AND (claims > 0 OR next_attempt_at <= clock_timestamp()) ORDER BY destination, position LIMIT {count}) END";

/// The other placeholders of the statement, each before those that it contains.
///
/// Rows are reached by `ctid`, so no plan scans the whole table, however wrong its estimates. `IS TRUE` hides the rechecks from the
/// planner: with the statistics of a drained outbox, it would take the index of due events for empty and read all of it.
/// Likewise, ordering by a range of one destination rules out the unique index of sequences, which also holds published events.
const PARTS: [(&str, &str); 9] = [
    ("{queue}", "aggregate_id = q.aggregate_id AND destination BETWEEN q.destination AND q.destination"),
    ("{sequenced}", "published_at IS NULL AND sequence IS NOT NULL"),
    ("{unsequenced}", "outcome IS NULL AND sequence IS NULL AND aggregate_id IS NOT NULL AND attempts = 0"),
    ("{first}", "ORDER BY aggregate_id, destination LIMIT 1"),
    (
        "{locked}",
        "ctid AS place, aggregate_id, destination, q.by_sequence, coalesce(sequence, position) AS key, {size} AS size",
    ),
    // It does not read the payload.
    ("{size}", "coalesce(octet_length(payload), 0)"),
    (
        "{filters}",
        "$9 = ((destination, routing_key) IN (SELECT * FROM unnest($10::text[], $11::text[])) \
         OR destination = ANY ($12::text[])) AND ($14::bool IS NULL OR $14 = (attempts > 0))",
    ),
    ("{since}", "coalesce(now() - make_interval(secs => $8), '-infinity')"),
    ("{before_all}", BEFORE_ALL),
];

pub(super) fn template() -> String {
    let next = |count| NEXT.replace("{count}", count);
    let sql = include_str!("claim.sql").replace("{next 1}", &next("1")).replace("{next 10}", &next("10"));
    PARTS.iter().fold(sql, |sql, (name, part)| sql.replace(name, part))
}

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
            .bind(installed.tables.unsequenced.as_str());
        let mut rows = self.run(CALL, installed.outbox.begin_unsynced.clone(), query).await?;
        // The window's end is a last row without an event.
        let end = rows.pop_if(|row| matches!(row.try_get::<Option<&str>, _>("event_id"), Ok(None)));
        let found = row::read_all(&rows)
            .and_then(|events| Ok(Found { events, end: end.as_ref().map(row::cursor).transpose()? }));
        found.map_err(|source| fault::error(Fault::Schema, CALL, source))
    }
}
