//! Finds out whether a claim is needed, with one read-only query.
//!
//! The query may report an event that the claim cannot take, such as one behind an earlier event of its aggregate. It must never
//! miss one.

use std::error::Error as _;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::driver::ClaimRequest;
use tokio::time::error::Elapsed;

use crate::executor::{Database, Dialect};
use crate::outbox_takeover::RelayTakeover;
use crate::scheduler::{self, Scheduler};

/// What may be due.
struct Due {
    events: bool,
    scheduled: bool,
    /// Any event, even if it is leased or not selected.
    any: bool,
}

const UNKNOWN: Due = Due { events: true, scheduled: true, any: true };

/// Moves the scheduled events that are due, and returns whether the claim may find anything. `lock` is for [`Scheduler::move_due`].
pub(crate) async fn prepare_claim(
    db: &dyn Database,
    scheduler: &Scheduler,
    takeover: &RelayTakeover,
    lock: &str,
    request: &ClaimRequest<'_>,
) -> Result<bool, StoreError> {
    let turn = scheduler.take_turn(request);
    let reads_scheduled = turn.is_some() && scheduler.is_usable();
    let due = if request.is_poll { poll(db, request, reads_scheduled).await? } else { UNKNOWN };
    takeover.set_idle(!due.any);
    let has_moved = match turn.filter(|_| due.scheduled) {
        Some(turn) => scheduler.move_due(turn, db, lock, request).await?,
        None => false,
    };
    Ok(due.events || has_moved)
}

async fn poll(
    db: &dyn Database,
    request: &ClaimRequest<'_>,
    reads_scheduled: bool,
) -> Result<Due, StoreError> {
    let dialect = db.dialect();
    let now = dialect.clock.now;
    // The order keeps the planner from scanning the table. The query is not prepared, because a plan for an empty table would.
    let events = format!(
        "SELECT 1 FROM {{events}} {} WHERE outcome IS NULL AND next_attempt_at <= {now} \
         AND (locked_until IS NULL OR locked_until <= {now}) AND {} ORDER BY next_attempt_at, position LIMIT 1",
        dialect.using("by_due"),
        selected(dialect, request)
    );
    let scheduled = if reads_scheduled {
        format!("SELECT 1 FROM {} LIMIT 1", scheduler::due(dialect))
    } else {
        "1".to_owned()
    };
    let any = format!(
        "SELECT 1 FROM {{events}} {} WHERE outcome IS NULL AND next_attempt_at <= {now} ORDER BY next_attempt_at, position LIMIT 1",
        dialect.using("by_due")
    );
    let sql = format!("SELECT ({events}), ({scheduled}), ({any})");
    match db.select_unguarded("polling the outbox", &sql).await {
        Ok(rows) => Ok(rows.first().map_or(UNKNOWN, |row| Due {
            events: row.is_true(0),
            scheduled: row.is_true(1),
            any: row.is_true(2),
        })),
        Err(error) if error.fault() == Fault::Unavailable && !is_timeout(&error) => Err(error),
        // Either table may be locked. The separate statements show which, and have the server's timeouts.
        Err(error) => {
            tracing::debug!(error = %inert(chain(&error)), "failed to poll the outbox; claiming instead");
            Ok(UNKNOWN)
        }
    }
}

fn is_timeout(error: &StoreError) -> bool {
    error.source().is_some_and(<dyn std::error::Error>::is::<Elapsed>)
}

/// The request's condition on events, apart from being due.
pub(crate) fn selected(dialect: &Dialect, request: &ClaimRequest<'_>) -> String {
    let text = dialect.text;
    let routing_key = dialect.to_text("routing_key");
    let ones = request.destinations.ones().map(|one| {
        format!("destination = {} AND {routing_key} = {}", text(&one.name), text(&one.routing_key))
    });
    let names = request.destinations.names().map(|name| format!("destination = {}", text(name)));
    let is_listed = Vec::from_iter(ones.chain(names).chain(["false".to_owned()])).join(" OR ");
    let conditions = [
        Some(format!("({is_listed}) = {}", request.destinations.is_only())),
        request.refused.map(|refused| format!("(attempts > 0) = {refused}")),
        request.newer_than.map(|age| format!("next_attempt_at >= {}", dialect.clock.ago(age))),
    ];
    Vec::from_iter(conditions.into_iter().flatten()).join(" AND ")
}
