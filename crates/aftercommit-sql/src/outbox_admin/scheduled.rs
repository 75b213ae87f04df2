//! The operator's calls for scheduled events.

use aftercommit_core::{Message, StoreError};
use aftercommit_outbox::admin::{Batch, Group, OutboxEntry, OutboxFilter, Status};

use super::{MESSAGE, age, columns, decode, groups};
use crate::executor::{self, Database, Dialect, Durability, OutboxExecutor, Row, Value};
use crate::outbox_row::{claimed, entry};
use crate::syntax::row_limit;

/// The columns of an entry, and their expressions.
const NAMES: &str = "position, event_id, status, destination, routing_key, event_type, aggregate_id, occurred_at, next_attempt_at, size";
const COLUMNS: &str = "position, event_id, 'pending', destination, routing_key, event_type, aggregate_id, occurred_at, not_before, length(payload)";

const CANCELLING: &str = "cancelling scheduled events";

/// The table has no status: all of its events are pending.
fn matching(dialect: &Dialect, filter: &OutboxFilter) -> String {
    let mut filter = filter.clone();
    match filter.status.take() {
        None | Some(Status::Pending) => super::matching(dialect, &filter),
        Some(_) => "false".to_owned(),
    }
}

pub(crate) async fn list(
    db: &dyn Database,
    filter: &OutboxFilter,
    limit: usize,
) -> Result<Vec<OutboxEntry>, StoreError> {
    const CALL: &str = "listing scheduled events";
    let matches = matching(db.dialect(), filter);
    let limit = row_limit(limit);
    let sql = format!(
        "SELECT {COLUMNS} FROM {{scheduled}} WHERE {matches} ORDER BY not_before, position LIMIT {limit}"
    );
    decode(CALL, &db.scan(CALL, &sql).await?, NAMES, entry)
}

pub(crate) async fn stats(db: &dyn Database, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
    let matches = matching(db.dialect(), filter);
    let age = age(db.dialect());
    let all = format!(
        "SELECT destination, 'pending' AS status, 0 AS attempts, {age} AS age, NULL AS waiting FROM {{scheduled}} WHERE {matches}"
    );
    groups(db, &all).await
}

pub(crate) async fn show(db: &dyn Database, id: &str) -> Result<Option<Message>, StoreError> {
    const CALL: &str = "reading a scheduled event";
    let names = format!("event_id, event_type, aggregate_id, occurred_at, {MESSAGE}");
    let columns = columns(db.dialect(), &names);
    let id = db.dialect().search_text(id);
    let rows = db.scan(CALL, &format!("SELECT {columns} FROM {{scheduled}} WHERE event_id = {id}")).await?;
    Ok(decode(CALL, &rows, &names, |row| Ok(claimed(row)?.1.outgoing().message))?.pop())
}

pub(crate) async fn make_due(outbox: &dyn OutboxExecutor, id: &str) -> Result<(), StoreError> {
    let now = outbox.database().dialect().clock.now;
    let sql =
        format!("UPDATE {{scheduled}} SET not_before = {now} WHERE event_id = $1 AND not_before > {now}");
    outbox.change_events("rescheduling an event", &sql, &[Value::text(id)]).await.map(drop)
}

/// Waits for a locked event instead of skipping it, because a relay may lock more events than it moves.
pub(crate) async fn cancel(
    outbox: &dyn OutboxExecutor,
    batch: &Batch,
) -> Result<Vec<OutboxEntry>, StoreError> {
    let db = outbox.database();
    let dialect = outbox.database().dialect();
    let rows = if batch.dry_run {
        db.scan(CANCELLING, &select(dialect, COLUMNS, batch)).await?
    } else if let Some(any_of) = dialect.any_of {
        let chosen = any_of(&format!("{} {}", select(dialect, "position", batch), dialect.for_update));
        let sql = format!("DELETE FROM {{scheduled}} WHERE position {chosen} RETURNING {COLUMNS}");
        outbox.change_events(CANCELLING, &sql, &[]).await?
    } else {
        cancel_on_mysql(db, batch.clone()).await?
    };
    let mut cancelled = decode(CANCELLING, &rows, NAMES, entry)?;
    cancelled.sort_unstable_by_key(|entry| entry.position);
    Ok(cancelled)
}

fn select(dialect: &Dialect, columns: &str, Batch { filter, after, limit, .. }: &Batch) -> String {
    let matches = matching(dialect, filter);
    let limit = row_limit(*limit);
    format!(
        "SELECT {columns} FROM {{scheduled}} WHERE {matches} AND position > {after} ORDER BY position LIMIT {limit}"
    )
}

/// Locks by the primary key, because a locking scan would wait for unrelated events. It replaces those that a relay moves meanwhile,
/// because callers take a short batch for the last one.
async fn cancel_on_mysql(db: &dyn Database, mut left: Batch) -> Result<Vec<Row>, StoreError> {
    let dialect = db.dialect();
    let mut db = db.executor().await?;
    let mut cancelled = Vec::new();
    let id = |row: &Row| (dialect.bytes)(&row.bytes(1).unwrap_or_default());
    loop {
        let found = db.write(CANCELLING, &select(dialect, "position, event_id", &left), &[]).await?;
        let Some(last) = found.last().and_then(|row| row.int(0)) else { break };
        // An event that was scheduled again under its id has a later position.
        let lock = format!(
            "SELECT {COLUMNS} FROM {{scheduled}} {} WHERE event_id IN ({}) AND position <= {last} {}",
            dialect.using("PRIMARY"),
            executor::list(found.iter().map(id)),
            dialect.for_update
        );
        let locked = db.write(CANCELLING, &lock, &[]).await?;
        left.after = last;
        left.limit -= locked.len();
        cancelled.extend(locked);
    }
    let delete = dialect.delete("{scheduled}", "PRIMARY", "event_id", cancelled.iter().map(id));
    db.write(CANCELLING, &delete, &[]).await?;
    db.commit(CANCELLING, Durability::Full).await.map(|()| cancelled)
}
