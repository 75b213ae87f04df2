//! Moves scheduled events to the outbox when they are due.
//!
//! They wait in their own table, because a claim would have to read past them in the index of their aggregate. A claim commits
//! durably and after the move, so a cancellation that finds the row is in time, even after a crash or failover of the database.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Duplicate, Fault, StoreError};
use aftercommit_outbox::driver::ClaimRequest;
use aftercommit_outbox::{Cancellation, Event};

use crate::duplicate;
use crate::executor::{Database, Dialect, Durability, Row, list};
use crate::repeated::OnRepeat;

/// Below the relay's default poll interval, so that each round of polls checks once.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The wait after a failed move.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What an event keeps, apart from its id.
const COLUMNS: &str = "aggregate_id, event_type, schema_version, trace_id, correlation_id, destination, routing_key, \
    partition_key, headers, native, payload, occurred_at";

/// The limit on events per move, which bounds the statement's length.
const MAX_EVENTS: usize = 5_000;

/// The right to look for due events, with the time of the next check.
pub(crate) type Turn<'a> = tokio::sync::MutexGuard<'a, Option<Instant>>;

#[derive(Default)]
pub(crate) struct Scheduler {
    next_check: tokio::sync::Mutex<Option<Instant>>,
    /// Whether the last move failed, unless the database was unavailable.
    has_failed: AtomicBool,
}

impl Scheduler {
    /// Returns a turn if this claim is to look for due events. The other lanes skip their checks meanwhile, so a locked table stops
    /// only one of them.
    pub(crate) fn take_turn(&self, request: &ClaimRequest<'_>) -> Option<Turn<'_>> {
        let wants_new_events = match request.refused {
            // A due event has never been refused.
            Some(wants_refused) => !wants_refused,
            // A claim for both kinds at listed destinations is for stalled ones.
            None => !request.destinations.is_only(),
        };
        if !wants_new_events {
            return None;
        }
        let now = Instant::now();
        let mut turn = self.next_check.try_lock().ok().filter(|next| next.is_none_or(|at| at <= now))?;
        *turn = Some(now + CHECK_INTERVAL);
        Some(turn)
    }

    /// Whether a poll can read the table without the risk of waiting for a lock that the last move has met.
    pub(crate) fn is_usable(&self) -> bool {
        !self.has_failed.load(Relaxed)
    }

    /// Moves at most as many events as the claim asks for, so that many due at once do not delay all others. Returns whether it moved any.
    ///
    /// `lock` is a condition that holds in only one transaction at a time. Concurrent moves could reorder an aggregate's events.
    pub(crate) async fn move_due(
        &self,
        mut turn: Turn<'_>,
        db: &dyn Database,
        lock: &str,
        request: &ClaimRequest<'_>,
    ) -> Result<bool, StoreError> {
        match self.try_move(db, lock, request).await {
            Ok(true) => {
                *turn = None;
                Ok(true)
            }
            // The other events must still be published, for example while this table is locked.
            Err(error) if matches!(error.fault(), Fault::Conflict | Fault::Refused | Fault::Schema) => {
                if !self.has_failed.swap(true, Relaxed) {
                    tracing::warn!(error = %inert(chain(&error)), "failed to publish scheduled events; retrying");
                }
                *turn = Some(Instant::now() + RECHECK_INTERVAL);
                Ok(false)
            }
            result => result,
        }
    }

    /// Returns whether it moved an event.
    async fn try_move(
        &self,
        db: &dyn Database,
        lock: &str,
        request: &ClaimRequest<'_>,
    ) -> Result<bool, StoreError> {
        const CALL: &str = "moving scheduled events to the outbox";
        let dialect @ Dialect { for_update_skip_locked, .. } = db.dialect();
        let due = due(dialect);
        let mut rows = Vec::new();
        // Without the write lock of SQLite.
        if !db.select(CALL, &format!("SELECT 1 FROM {due} LIMIT 1")).await?.is_empty() {
            let select = format!(
                "SELECT position, coalesce(length(payload), 0), \
                 (SELECT count(*) FROM {{events}} AS e WHERE e.event_id = {{scheduled}}.event_id) \
                 FROM {due} LIMIT {} {for_update_skip_locked}",
                request.limit.min(MAX_EVENTS)
            );
            let mut writer = db.writer().await?;
            if writer.write(CALL, &format!("SELECT {lock}"), &[]).await?.iter().any(|row| row.is_true(0)) {
                rows = writer.write(CALL, &select, &[]).await?;
            }
            if !rows.is_empty() {
                writer.write(CALL, &move_sql(dialect, within(&rows, request.bytes)), &[]).await?;
            }
            writer.commit(CALL, Durability::Unsynced).await?;
        }
        self.has_failed.store(false, Relaxed);
        Ok(!rows.is_empty())
    }
}

/// What follows FROM in a query for the due events, the longest due first.
pub(crate) fn due(dialect: &Dialect) -> String {
    let now = dialect.clock.now;
    format!(
        "{{scheduled}} {} WHERE not_before <= {now} ORDER BY not_before, position",
        dialect.using("by_due")
    )
}

/// The first rows, up to the one whose payload reaches the limit.
fn within(rows: &[Row], bytes: usize) -> &[Row] {
    let mut left = i64::try_from(bytes).unwrap_or(i64::MAX);
    let last = rows.iter().position(|row| {
        left -= row.int(1).unwrap_or(0);
        left <= 0
    });
    last.map_or(rows, |last| &rows[..=last])
}

/// An event whose id is already in the outbox is kept as a failed one with a new id, so that it neither is lost nor stops the move.
fn move_sql(dialect: &Dialect, rows: &[Row]) -> String {
    let positions =
        |is_taken| list(rows.iter().filter(|row| row.is_true(2) == is_taken).filter_map(|row| row.int(0)));
    let free = positions(false);
    let taken = positions(true);
    let all = rows.iter().filter_map(|row| row.int(0)).map(|position| position.to_string());
    let delete = dialect.delete("{scheduled}", "by_position", "position", all);
    format!(
        "INSERT INTO {{events}} (event_id, {COLUMNS}) SELECT event_id, {COLUMNS} FROM {{scheduled}} \
         WHERE position IN ({free}) ORDER BY not_before, position; \
         INSERT INTO {{events}} (status, last_error, {COLUMNS}) SELECT 'failed', 'this event was scheduled with the id ' || event_id \
         || ', which another event has; retry it to publish it with its new id, or discard it', {COLUMNS} FROM {{scheduled}} \
         WHERE position IN ({taken}); \
         {delete}"
    )
}

/// The result of a cancellation that deleted no row. `in_outbox` is the event's id, if the outbox has it.
pub(crate) const fn missed(in_outbox: Option<&String>) -> Cancellation {
    if in_outbox.is_some() { Cancellation::TooLate } else { Cancellation::NotFound }
}

/// Removes the event whose id the outbox already has from those to be scheduled. Fails unless that may be repeated.
pub(crate) fn take_used(events: &mut Vec<Event>, id: &str) -> Result<Event, StoreError> {
    let may_be_repeated =
        |event: &Event| event.id().as_str() == id && OnRepeat::of(event) != OnRepeat::Refuse;
    let Some(index) = events.iter().position(may_be_repeated) else {
        return Err(duplicate::refusal(Duplicate::Id(id.to_owned()), OnRepeat::Refuse));
    };
    Ok(events.remove(index))
}
