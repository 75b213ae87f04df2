//! `OutboxAdmin` for every database.

pub(crate) mod erasure;
mod neighbours;
pub(crate) mod scheduled;

use std::time::Duration;

use aftercommit_core::{Fault, Message, StoreError};
use aftercommit_outbox::admin::{Batch, Group, OutboxEntry, OutboxFilter, Status};

use crate::executor::{self, Database, Dialect, Durability, OutboxExecutor, Row};
use crate::outbox_row::{EventRow as _, NamedRow, claimed, entry};
use crate::syntax::row_limit;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Retry,
    Discard,
    DiscardPending,
}

/// Rows that have their own partial index, so that listing failed events does not scan published ones.
struct Subset {
    condition: &'static str,
    order: &'static str,
    newest_first: &'static str,
    position: &'static str,
}

const FAILED: Subset = Subset {
    condition: "outcome = 'failed'",
    order: "position",
    newest_first: "position DESC",
    position: "position",
};
/// The unary plus stops SQLite from scanning the whole table in key order.
const WAITING: Subset = Subset {
    condition: "outcome IS NULL",
    order: "next_attempt_at, position",
    newest_first: "next_attempt_at DESC, position DESC",
    position: "+position",
};
const PUBLISHED: Subset = Subset {
    condition: "published_at IS NOT NULL",
    order: "published_at DESC",
    newest_first: "published_at DESC",
    position: "position",
};
/// For a filter that has an event id.
const BY_ID: Subset =
    Subset { condition: "true", order: "position", newest_first: "position DESC", position: "position" };

/// The events that an operator may change: not claimed by a relay, and not published.
const IDLE: &str = "status IN ('failed', 'pending')";

const ENTRY: &str = "position, event_id, status, destination, routing_key, event_type, aggregate_id, sequence, occurred_at, \
    attempts, claims, last_error, next_attempt_at, claim_token, locked_until, published_at, size, waits_for, holds_up";

const MESSAGE: &str = "schema_version, trace_id, correlation_id, partition_key, headers, native, payload";

/// The expressions for these columns of the outbox. They use no table alias, because SQLite does not allow one in RETURNING.
fn columns(dialect: &Dialect, names: &str) -> String {
    executor::list(names.split(", ").map(|name| match name {
        "size" => "length(payload) AS size".to_owned(),
        "waits_for" => {
            format!("CASE WHEN status <> 'published' THEN {} END AS {name}", neighbours::waits_for(dialect))
        }
        "holds_up" => {
            format!("CASE WHEN status <> 'published' THEN {} END AS {name}", neighbours::holds_up(dialect))
        }
        "headers" | "native" => dialect.to_text(name),
        _ => name.to_owned(),
    }))
}

/// In microseconds.
fn age(dialect: &Dialect) -> String {
    dialect.clock.micros_between("occurred_at", dialect.clock.now)
}

/// A filter's condition. It has no parameters, which would take further round trips.
fn matching(dialect: &Dialect, filter: &OutboxFilter) -> String {
    let text = |column, text: Option<&str>| Some(format!("{column} = {}", dialect.search_text(text?)));
    let age = |comparison, limit: Option<Duration>| {
        let micros = limit?.as_micros().try_into().unwrap_or(i64::MAX);
        Some(format!("{} {comparison} {micros}", age(dialect)))
    };
    let key = |key: &[u8]| {
        let aggregate = executor::or_null(str::from_utf8(key).ok().map(|key| dialect.search_text(key)));
        format!(
            "(partition_key = {} OR (partition_key IS NULL AND aggregate_id = {aggregate}))",
            (dialect.bytes)(key)
        )
    };
    let ids = |ids: &[String]| {
        format!("event_id IN ({})", executor::list(ids.iter().map(|id| dialect.search_text(id))))
    };
    let tests = [
        text("event_id", filter.id.as_deref()),
        filter.ids.as_deref().map(ids),
        filter.positions.as_ref().map(|positions| format!("position IN ({})", executor::list(positions))),
        text("destination", filter.destination.as_deref()),
        text("event_type", filter.event_type.as_deref()),
        text("aggregate_id", filter.aggregate_id.as_deref()),
        filter.key.as_deref().map(key),
        filter.key_or_aggregate.as_deref().map(|key| erasure::has_key_or_aggregate(dialect, key)),
        text("correlation_id", filter.correlation_id.as_deref()),
        text("status", filter.status.map(Status::as_str)),
        age(">", filter.older_than),
        age("<=", filter.newer_than),
    ];
    tests.into_iter().flatten().fold("true".to_owned(), |all, test| format!("{all} AND {test}"))
}

fn decode<T>(
    call: &str,
    rows: &[Row],
    names: &str,
    read: fn(&NamedRow<'_>) -> Result<T, sqlx::Error>,
) -> Result<Vec<T>, StoreError> {
    let names = Vec::from_iter(names.split(", "));
    let decoded: Result<_, _> = rows.iter().map(|row| read(&NamedRow { names: &names, row })).collect();
    decoded.map_err(|source| {
        let what = format!("{call} failed: the outbox table is of another version; run migrate()");
        StoreError::new(Fault::Schema, what).with_source(source)
    })
}

pub(crate) async fn list(
    db: &dyn Database,
    filter: &OutboxFilter,
    limit: usize,
) -> Result<Vec<OutboxEntry>, StoreError> {
    list_by(db, filter, |subset| format!("ORDER BY {}", subset.order), limit).await
}

pub(crate) async fn list_newest(
    db: &dyn Database,
    filter: &OutboxFilter,
    before: Option<i64>,
    limit: usize,
) -> Result<Vec<OutboxEntry>, StoreError> {
    let order = |Subset { newest_first, position, .. }: &Subset| {
        let before = before.map(|before| format!("AND {position} < {before}")).unwrap_or_default();
        format!("{before} ORDER BY {newest_first}")
    };
    list_by(db, filter, order, limit).await
}

/// `order` returns what follows a subset's conditions.
async fn list_by(
    db: &dyn Database,
    filter: &OutboxFilter,
    order: impl Fn(&Subset) -> String,
    limit: usize,
) -> Result<Vec<OutboxEntry>, StoreError> {
    const CALL: &str = "listing events";
    let matches = matching(db.dialect(), filter);
    let columns = columns(db.dialect(), ENTRY);
    let limit = row_limit(limit);
    let all = union(filter, |subset| {
        let condition = subset.condition;
        let order = order(subset);
        format!(
            "SELECT * FROM (SELECT {columns} FROM {{events}} WHERE {condition} AND {matches} {order} LIMIT {limit}) AS part"
        )
    });
    decode(CALL, &db.scan(CALL, &format!("{all} LIMIT {limit}")).await?, ENTRY, entry)
}

pub(crate) async fn show(db: &dyn Database, id: &str) -> Result<Option<(OutboxEntry, Message)>, StoreError> {
    const CALL: &str = "reading an event";
    let names = format!("{ENTRY}, {MESSAGE}");
    let columns = columns(db.dialect(), &names);
    let id = db.dialect().search_text(id);
    let rows = db.scan(CALL, &format!("SELECT {columns} FROM {{events}} WHERE event_id = {id}")).await?;
    Ok(decode(CALL, &rows, &names, |row| Ok((entry(row)?, claimed(row)?.1.outgoing().message)))?.pop())
}

/// Changes and returns a batch.
pub(crate) async fn change(
    outbox: &dyn OutboxExecutor,
    action: Action,
    batch: &Batch,
) -> Result<Vec<OutboxEntry>, StoreError> {
    let call = if action == Action::Retry { "retrying events" } else { "discarding events" };
    let db = outbox.database();
    let dialect = outbox.database().dialect();
    let ids = batch_ids(dialect, action, batch);
    let columns = columns(dialect, ENTRY);
    // The status is last, because MySQL assigns from left to right.
    let retry = format!(
        "UPDATE {{events}} {} SET next_attempt_at = CASE status WHEN 'failed' THEN {now} ELSE {}(next_attempt_at, {now}) END, \
         attempts = 0, status = 'pending'",
        dialect.using("by_id"),
        dialect.least,
        now = dialect.clock.now,
    );
    let select = format!("SELECT {columns} FROM {{events}}");
    let rows = if let Some(any_of) = dialect.any_of {
        // The subquery is evaluated once, up front, so that no more rows are locked than its limit.
        let chosen = format!("WHERE event_id {} AND {IDLE}", any_of(&ids));
        if batch.dry_run {
            db.scan(call, &format!("{select} {chosen}")).await?
        } else {
            let change = if action == Action::Retry { &retry } else { "DELETE FROM {events}" };
            outbox.change_events(call, &format!("{change} {chosen} RETURNING {columns}"), &[]).await?
        }
    } else {
        // MySQL has no RETURNING.
        let mut db = db.executor().await?;
        let ids = Vec::from_iter(
            db.write(call, &ids, &[])
                .await?
                .iter()
                .map(|row| (dialect.bytes)(&row.bytes(0).unwrap_or_default())),
        );
        let chosen = format!("WHERE event_id IN ({})", executor::list(&ids));
        let sql = match action {
            _ if batch.dry_run => format!("{select} {chosen}"),
            Action::Retry => format!("{retry} {chosen}; {select} {chosen}"),
            _ => format!("{select} {chosen}; {}", dialect.delete("{events}", "by_id", "event_id", ids)),
        };
        let rows = db.write(call, &sql, &[]).await?;
        db.commit(call, Durability::Unsynced).await.map(|()| rows)?
    };
    let mut changed = decode(call, &rows, ENTRY, entry)?;
    changed.sort_unstable_by_key(|entry| entry.position);
    Ok(changed)
}

/// Returns a query that locks a batch and selects its ids.
fn batch_ids(dialect: &Dialect, action: Action, batch: &Batch) -> String {
    let Subset { condition, position, .. } = match batch.filter.status {
        _ if batch.filter.id.is_some() => BY_ID,
        _ if action == Action::DiscardPending => WAITING,
        Some(Status::Pending) if action == Action::Retry => WAITING,
        _ => FAILED,
    };
    let status = if action == Action::DiscardPending { "status = 'pending'" } else { IDLE };
    let lock = if batch.dry_run { "" } else { dialect.for_update_skip_locked };
    let matches = matching(dialect, &batch.filter);
    let after = batch.after;
    let limit = row_limit(batch.limit);
    format!(
        "SELECT event_id FROM {{events}} WHERE {condition} AND {status} AND {matches} AND {position} > {after} \
         ORDER BY {position} LIMIT {limit} {lock}"
    )
}

pub(crate) async fn stats(db: &dyn Database, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
    let matches = matching(db.dialect(), filter);
    let age = age(db.dialect());
    let next = neighbours::holds_up(db.dialect());
    let all = union(filter, |Subset { condition, .. }| {
        format!(
            "SELECT destination, status, attempts, {age} AS age, CASE WHEN status = 'failed' AND {next} IS NOT NULL \
             THEN aggregate_id END AS waiting FROM {{events}} WHERE {condition} AND {matches}"
        )
    });
    groups(db, &all).await
}

/// Counts the rows of a query by destination and status.
async fn groups(db: &dyn Database, all: &str) -> Result<Vec<Group>, StoreError> {
    const CALL: &str = "counting events";
    let sql = format!(
        "SELECT destination, status, count(*), max(age), max(attempts), count(DISTINCT waiting) FROM ({all}) AS events \
         GROUP BY destination, status ORDER BY destination, status"
    );
    decode(CALL, &db.scan(CALL, &sql).await?, "destination", |named @ NamedRow { row, .. }| {
        Ok(Group {
            destination: named.text("destination")?.unwrap_or_default(),
            status: row.text(1).and_then(Status::of).ok_or(sqlx::Error::RowNotFound)?,
            events: row.count(2),
            // An event with a future timestamp has age zero.
            oldest: Duration::from_micros(row.count(3)),
            attempts: row.small_count(4),
            holds_up: row.count(5),
        })
    })
}

/// Combines a query for each subset that can contain a filter's events.
fn union(filter: &OutboxFilter, query: impl Fn(&Subset) -> String) -> String {
    match filter.status {
        _ if filter.id.is_some() => query(&BY_ID),
        None => format!("{} UNION ALL {}", query(&FAILED), query(&WAITING)),
        Some(Status::Failed) => query(&FAILED),
        Some(Status::Pending | Status::Processing) => query(&WAITING),
        Some(Status::Published) => query(&PUBLISHED),
    }
}
