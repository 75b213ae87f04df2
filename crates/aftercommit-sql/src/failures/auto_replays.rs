//! The SQL of the stored messages that run again by themselves.

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{
    KeyId, LeaseRequest, Leased, MissingRoute, PendingReplay, RouteWait, Scope, Stamp, Trigger, Unfinished,
};

use super::admin::changes::{REPLAYED, lock_keys, noted_item};
use super::keys::{IN_ORDER, delete_empty_keys, first_waiting, has_key, in_scope, key_ids};
use super::{blocking_rows, changed_keys, duration, leasing, successors, triggers};
use crate::executor::{Database, Dialect, Durability, Executor, Row, Value, list};

/// The values of the column `awaits`, besides those of [`RouteWait`].
pub(super) const TRAFFIC: &str = "traffic";
const REFUSALS: &str = "refusals";
pub(super) const REPAIR: &str = "repair";

/// The columns that [`read_trigger`] reads.
const TRIGGER: &str = "awaits, event_type, route_version";

/// The assignments that remove a row's trigger.
pub(super) const NO_TRIGGER: &str = "awaits = NULL, route_version = NULL";

const SEARCHING: &str = "looking for stored messages that can run again";
const RUNNING: &str = "running stored messages again";
const KEEPING: &str = "leaving dead letters to an operator";

pub(super) async fn unfinished(
    database: &dyn Database,
    scope: &Scope,
    limit: usize,
) -> Result<Vec<Unfinished>, StoreError> {
    let dialect = database.dialect();
    let sql = format!(
        "SELECT id, state, {} FROM {{failures}} {} WHERE {} AND state IN ('waiting', 'retrying', 'early') LIMIT {limit}",
        failed_ago(dialect),
        dialect.using("by_consumer"),
        in_scope(dialect, scope),
    );
    let unfinished =
        |row: &Row| Some(Unfinished::new(row.int(0)?, State::parse(row.text(1)?)?, row.int(2).map(duration)));
    Ok(database.select(SEARCHING, &sql).await?.iter().filter_map(unfinished).collect())
}

pub(super) async fn triggers(database: &dyn Database, scope: &Scope) -> Result<Vec<Trigger>, StoreError> {
    let dialect = database.dialect();
    let sql = format!(
        "SELECT DISTINCT {TRIGGER} FROM {{failures}} WHERE {} AND state IN ('retrying', 'dead') AND awaits IS NOT NULL",
        in_scope(dialect, scope)
    );
    let rows = database.select(SEARCHING, &sql).await?;
    let mut triggers = Vec::new();
    for trigger in rows.iter().filter_map(|row| read_trigger(row, 0)) {
        // Rows of several event types may await traffic.
        if !triggers.contains(&trigger) {
            triggers.push(trigger);
        }
    }
    Ok(triggers)
}

pub(super) async fn pending(
    database: &dyn Database,
    scope: &Scope,
    triggers: &[Trigger],
    from: i64,
    limit: usize,
) -> Result<Vec<PendingReplay>, StoreError> {
    let dialect = database.dialect();
    let conditions = Vec::from_iter(triggers.iter().map(|trigger| has_trigger(dialect, trigger)));
    if conditions.is_empty() {
        return Ok(Vec::new());
    }
    let has_retries = triggers.iter().any(|trigger| matches!(trigger, Trigger::Traffic | Trigger::Repair));
    let states = if has_retries { "'retrying', 'dead'" } else { "'dead'" };
    let has_waiting = if dialect.is_mysql {
        "EXISTS (SELECT 1 FROM {failures} AS w WHERE w.waiting_key = f.key_id AND w.state = 'waiting')"
    } else {
        "EXISTS (SELECT 1 FROM {failures} AS w WHERE w.key_id = f.key_id AND w.state <> 'dead' AND w.state || '' = 'waiting')"
    };
    let sql = format!(
        "SELECT id, key_id, state, {}, {has_waiting}, size, {}, message_key IS NOT NULL AND {}, {} FROM {{failures}} AS f \
         WHERE {} AND state IN ({states}) AND id >= {from} AND ({}) ORDER BY f.id LIMIT {limit}",
        failed_ago(dialect),
        dialect.clock.micros_between("stored_at", dialect.clock.now),
        blocking_rows::has_other_rule(scope),
        stamp(dialect),
        in_scope(dialect, scope),
        conditions.join(" OR "),
    );
    let pending = |row: &Row| {
        let mut it =
            PendingReplay::new(row.int(0)?, KeyId::parse(row.text(1)?)?, State::parse(row.text(2)?)?);
        it.failed_ago = duration(row.int(3)?);
        it.has_waiting = row.is_true(4);
        it.size = row.count(5).try_into().unwrap_or(usize::MAX);
        it.stored_ago = duration(row.int(6)?);
        it.has_other_rule = row.is_true(7);
        it.stamp = read_stamp(row, 8);
        Some(it)
    };
    Ok(database.select(SEARCHING, &sql).await?.iter().filter_map(pending).collect())
}

pub(super) async fn replay(
    database: &dyn Database,
    scope: &Scope,
    rows: &[PendingReplay],
    request: &LeaseRequest,
) -> Result<Leased, StoreError> {
    let db = &mut *database.executor().await?;
    let due = make_due(db, scope, rows).await?;
    leasing::lease_rows(db, scope, request, &due).await
}

pub(super) async fn toggle_set_aside(
    database: &dyn Database,
    rows: &[PendingReplay],
) -> Result<(), StoreError> {
    const CALL: &str = "moving dead letters that wait for a route";
    let db = &mut *database.executor().await?;
    let dialect = db.dialect();
    let locked = lock_keys(db, &format!("id IN ({})", list(rows.iter().map(|row| row.id)))).await?;
    let update = |row: &PendingReplay| {
        let (key, route) = row.toggled()?;
        Some(format!(
            "UPDATE {{failures}} {} SET key_id = '{key}', awaits = '{}' WHERE id = {} AND {}",
            dialect.using("PRIMARY"),
            route.wait.as_str(),
            row.id,
            has_trigger(dialect, row.stamp.trigger.as_ref()?),
        ))
    };
    let mut sql = Vec::from_iter(rows.iter().filter_map(update));
    if !locked.is_empty() {
        sql.push(delete_empty_keys(dialect, &locked, "owner IS NULL"));
    }
    db.write(CALL, &sql.join("; "), &[]).await?;
    db.commit(CALL, Durability::Full).await
}

pub(super) async fn remove_triggers(database: &dyn Database, rows: &[i64]) -> Result<(), StoreError> {
    let sql = keep(database.dialect(), rows, NO_TRIGGER);
    database.change(KEEPING, &sql, Durability::Full).await.map(drop)
}

pub(super) async fn keep_changed_keys(
    database: &dyn Database,
    scope: &Scope,
    rows: &[PendingReplay],
) -> Result<Vec<i64>, StoreError> {
    let changed = changed_keys::untracked(&mut *database.executor().await?, scope, rows).await?;
    if !changed.is_empty() {
        let dialect = database.dialect();
        let assignments = format!("{NO_TRIGGER}, {}", successors::assignment(dialect, None));
        database.change(KEEPING, &keep(dialect, &changed, &assignments), Durability::Full).await?;
    }
    Ok(changed)
}

/// Changes those of the rows that are still dead letters with a trigger.
fn keep(dialect: &Dialect, rows: &[i64], assignments: &str) -> String {
    format!(
        "UPDATE {{failures}} {} SET {assignments} WHERE id IN ({}) AND state || '' = 'dead' AND awaits IS NOT NULL",
        dialect.using("PRIMARY"),
        list(rows)
    )
}

fn failed_ago(dialect: &Dialect) -> String {
    dialect.clock.micros_between("last_failed_at", dialect.clock.now)
}

fn has_trigger(dialect: &Dialect, trigger: &Trigger) -> String {
    let Trigger::Route(route) = trigger else {
        return format!("awaits = '{}'", name(trigger));
    };
    let equals = |column: &str, value: Option<&str>| match value {
        Some(value) => format!("{column} = {}", dialect.search_text(value)),
        None => format!("{column} IS NULL"),
    };
    format!(
        "awaits = '{}' AND {} AND {}",
        route.wait.as_str(),
        equals("event_type", route.event_type.as_deref()),
        equals("route_version", route.version.as_deref())
    )
}

/// The value of the column `awaits`.
const fn name(trigger: &Trigger) -> &'static str {
    match trigger {
        Trigger::Route(route) => route.wait.as_str(),
        Trigger::Refusals => REFUSALS,
        Trigger::Repair => REPAIR,
        _ => TRAFFIC,
    }
}

/// The values of the columns `awaits` and `route_version`.
pub(super) fn trigger_values(trigger: Option<Trigger>) -> [Value; 2] {
    match trigger {
        Some(Trigger::Route(route)) => [Value::text(route.wait.as_str()), Value::Text(route.version)],
        Some(trigger) => [Value::text(name(&trigger)), Value::Text(None)],
        None => [Value::Text(None), Value::Text(None)],
    }
}

fn read_trigger(row: &Row, first_column: usize) -> Option<Trigger> {
    let wait = match row.text(first_column)? {
        TRAFFIC => return Some(Trigger::Traffic),
        REFUSALS => return Some(Trigger::Refusals),
        REPAIR => return Some(Trigger::Repair),
        other => RouteWait::parse(other)?,
    };
    let event_type = row.text(first_column + 1).map(str::to_owned);
    let version = row.text(first_column + 2).map(str::to_owned);
    Some(Trigger::Route(MissingRoute::new(event_type, version, wait)))
}

/// The columns of the [stamp](PendingReplay::stamp) of row `f`. A message of a dead letter's key is recorded as a successor before it
/// runs, and leaves the key's rows when it ends.
fn stamp(dialect: &Dialect) -> String {
    format!(
        "{}, blocks_key = true, CASE WHEN state = 'dead' THEN 1 ELSE 0 END, {}, ({}), {TRIGGER}",
        (dialect.clock.micros_of)("last_failed_at"),
        successors::awaiting(dialect, "f.key_id"),
        first_waiting(dialect, "id", "f.key_id", IN_ORDER, 1)
    )
}

fn read_stamp(row: &Row, first_column: usize) -> Stamp {
    let mut stamp = Stamp::default();
    stamp.failed_at = row.int(first_column);
    stamp.blocks_key = row.is_true(first_column + 1);
    stamp.is_dead = row.int(first_column + 2) == Some(1);
    stamp.awaits_successor = row.int(first_column + 3);
    stamp.first_unfinished = row.int(first_column + 4);
    stamp.trigger = read_trigger(row, first_column + 5);
    stamp
}

/// Returns the rows that it has changed, and leaves their keys locked.
async fn make_due<'a>(
    db: &mut dyn Executor,
    scope: &Scope,
    rows: &'a [PendingReplay],
) -> Result<Vec<&'a PendingReplay>, StoreError> {
    let dialect = db.dialect();
    let by_id = dialect.using("PRIMARY");
    let source = (dialect.text)(&scope.source);
    let selected = format!("id IN ({}) AND source = {source}", list(rows.iter().map(|row| row.id)));
    let locked = lock_keys(db, &selected).await?;
    let find =
        format!("SELECT key_id FROM {{failure_keys}} {by_id} WHERE {} AND owner IS NULL", has_key(&locked));
    let free = key_ids(&db.write(RUNNING, &find, &[]).await?);
    db.write(
        RUNNING,
        &format!("SELECT id FROM {{failures}} {by_id} WHERE {selected} {}", dialect.for_update),
        &[],
    )
    .await?;
    let read = format!(
        "SELECT id, message_id, attempts, {} FROM {{failures}} AS f {by_id} WHERE {selected}",
        stamp(dialect)
    );
    let current = db.write(RUNNING, &read, &[]).await?;
    let mut sql = Vec::new();
    let mut changed = Vec::new();
    for row in rows.iter().filter(|row| free.contains(&row.key_id)) {
        let is_unchanged = |it: &&Row| it.int(0) == Some(row.id) && read_stamp(it, 3) == row.stamp;
        let Some(current) = current.iter().find(is_unchanged) else { continue };
        let Some(replayed) = triggers::replay(row, current.small_count(2)) else { continue };
        sql.push(update_row(dialect, row, &replayed));
        sql.extend(current.text(1).map(|message| set_attempts(dialect, scope, message, replayed.attempts)));
        changed.push(row);
    }
    sql.push(delete_empty_keys(dialect, &locked, "owner IS NULL"));
    db.write(RUNNING, &sql.join("; "), &[]).await?;
    Ok(changed)
}

fn update_row(dialect: &Dialect, row: &PendingReplay, replayed: &triggers::Replayed) -> String {
    let id = row.id;
    let triggers::Replayed { state, attempts, trigger } = replayed;
    let trigger =
        trigger.as_ref().map_or_else(|| NO_TRIGGER.to_owned(), |it| format!("awaits = '{}'", name(it)));
    let mut item = HistoryItem::action(REPLAYED);
    item.reason = Some(triggers::reason(row).to_owned());
    // Where keys do not block, the due times order a key's rows, and only its first ones are leased with this change.
    let due = if *state == State::Waiting { "stored_at" } else { dialect.clock.now };
    format!(
        "UPDATE {{failures}} {} SET state = '{}', due_at = {}, attempts = {attempts}, {trigger}, blocks_key = false, {} \
         WHERE id = {id}",
        dialect.using("PRIMARY"),
        state.as_str(),
        due,
        noted_item(dialect, item),
    )
}

/// A dead letter has reset the counter.
fn set_attempts(dialect: &Dialect, scope: &Scope, message: &str, attempts: u32) -> String {
    let [consumer, message] = [scope.consumer.as_str(), message].map(dialect.text);
    format!(
        "UPDATE {{attempts}} SET failures = {attempts} WHERE consumer_name = {consumer} AND message_id = {message}"
    )
}
