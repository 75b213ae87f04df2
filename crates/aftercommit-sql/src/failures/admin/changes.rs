//! Replays, discards, dead-letters and imports rows, keeping the [invariant of key rows](crate::failures).

use std::collections::BTreeMap;

use aftercommit_core::{ConsumerName, FailureClass, MessageId, StoreError};
use aftercommit_inbox::dead_letters::{DeadLetter, State};
use aftercommit_inbox::driver::dead_letters::{HistoryItem, Span};
use aftercommit_inbox::driver::failures::{KeyId, Record, Scope, cause};

use super::{conditions, rows};
use crate::executor::{Database, Dialect, Durability, Executor, Row, Value, list, or_null};
use crate::failures::auto_replays::NO_TRIGGER;
use crate::failures::keys::{delete_empty_keys, key_ids};
use crate::failures::storing::insert_new;
use crate::failures::successors;
use crate::verifying::is_unverified;

/// The migration starts the ids above this. Imports subtract it, so that they precede the other rows and no id is reused.
const IMPORT_OFFSET: i64 = 1_000_000_000_000;

const MAX_INSERT_ROWS: usize = 50;

/// Actions in a history.
pub(in crate::failures) const REPLAYED: &str = "replayed";
pub(super) const DEAD_LETTERED: &str = "dead-lettered";

pub(super) async fn apply(
    database: &dyn Database,
    state: State,
    span: Span,
    replay: &[i64],
    discard: &[i64],
) -> Result<Vec<i64>, StoreError> {
    const CALL: &str = "changing stored messages";
    let dialect = database.dialect();
    let mut db = database.executor().await?;
    let selected =
        |ids: &[i64]| format!("id IN ({}) AND {}", list(ids), conditions::is_unchanged(dialect, state, span));
    let keys = lock_keys(&mut *db, &selected(&[replay, discard].concat())).await?;
    let by_id = dialect.using("PRIMARY");
    let lock = |ids: &[i64]| lock_rows(dialect, &selected(ids), &keys);
    let mut changed = Vec::new();
    let mut sql = Vec::new();
    if !replay.is_empty() {
        let rows = db.write(CALL, &lock(replay), &[]).await?;
        changed.extend(rows::ids(&rows));
        sql.push(format!(
            "UPDATE {{failures}} {by_id} SET {} WHERE id IN ({})",
            replayed(dialect, state),
            list(&changed)
        ));
        if state == State::Dead {
            sql.extend(messages(dialect, &rows).iter().map(|of| delete_attempts(of)));
            let unverified = rows.iter().filter(|row| row.text(3) == Some(FailureClass::Unverified.as_str()));
            sql.extend(messages(dialect, unverified).iter().map(|of| allow_call(dialect, of)));
        }
    }
    if !discard.is_empty() {
        let rows = db.write(CALL, &lock(discard), &[]).await?;
        let ids = rows::ids(&rows);
        sql.push(dialect.delete("{failures}", "PRIMARY", "id", ids.iter().map(i64::to_string)));
        for of in messages(dialect, &rows) {
            sql.push(delete_attempts(&of));
            // Another copy of a message whose work may have been done must not be sent either.
            sql.push(format!("{} AND NOT ({})", delete_leases(dialect, &of), is_unverified()));
        }
        changed.extend(ids);
    }
    // Without a running consumer, a key without rows would stay overdue.
    sql.push(delete_empty_keys(dialect, &keys, "owner IS NULL"));
    db.write(CALL, &sql.join("; "), &[]).await?;
    db.commit(CALL, Durability::Full).await.map(|()| changed)
}

/// An instance that has loaded one of the rows neither deletes nor updates it once it is dead, and rolls its handler back.
pub(super) async fn dead_letter(db: &mut dyn Executor, ids: &[i64]) -> Result<Vec<i64>, StoreError> {
    const CALL: &str = "dead-lettering stored messages";
    let dialect = db.dialect();
    let selected = format!("id IN ({}) AND state || '' = 'retrying'", list(ids));
    let keys = lock_keys(db, &selected).await?;
    let rows = db.write(CALL, &lock_rows(dialect, &selected, &keys), &[]).await?;
    let changed = rows::ids(&rows);
    let now = dialect.clock.now;
    let mut sql = vec![format!(
        "UPDATE {{failures}} {} SET state = 'dead', due_at = {now}, last_failed_at = coalesce(last_failed_at, stored_at), \
         {NO_TRIGGER}, {} WHERE id IN ({})",
        dialect.using("PRIMARY"),
        noted(dialect, DEAD_LETTERED),
        list(&changed)
    )];
    let reset = |messages| format!("UPDATE {{attempts}} SET failures = 0, starts = 0 WHERE {messages}");
    sql.extend(messages(dialect, &rows).into_iter().map(reset));
    sql.push(delete_empty_keys(dialect, &keys, "owner IS NULL"));
    db.write(CALL, &sql.join("; "), &[]).await?;
    successors::record_waiting(db, &keys).await?;
    db.commit(CALL, Durability::Full).await.map(|()| changed)
}

/// Locks those of the selected rows that still have one of the locked keys.
fn lock_rows(dialect: &Dialect, selected: &str, keys: &[KeyId]) -> String {
    format!(
        "SELECT id, consumer_name, message_id, failure_class FROM {{failures}} {} WHERE {selected} AND key_id || '' IN ({}) {}",
        dialect.using("PRIMARY"),
        list(keys.iter().map(|key| format!("'{key}'"))),
        dialect.for_update
    )
}

/// Creates or locks the rows' keys, sorted to avoid deadlocks, and makes them due. An owner reschedules its key when it releases it.
pub(in crate::failures) async fn lock_keys(
    db: &mut dyn Executor,
    rows: &str,
) -> Result<Vec<KeyId>, StoreError> {
    const CALL: &str = "locking the keys of stored messages";
    let dialect = db.dialect();
    let k = "{failure_keys}";
    let select = format!(
        "SELECT key_id, min(consumer_name), min(source), min(id) FROM {{failures}} {} WHERE {rows} GROUP BY key_id ORDER BY key_id",
        dialect.using("PRIMARY")
    );
    let keys = db.write(CALL, &select, &[]).await?;
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let row = |key: &Row| {
        let texts = list([0, 1, 2].map(|column| (dialect.text)(&key.string(column))));
        format!("({texts}, {}, {})", dialect.clock.now, or_null(key.int(3)))
    };
    let is_later = format!(
        "{k}.owner IS NULL AND ({k}.due_at, {k}.first_id) > ({})",
        list(["due_at", "first_id"].map(|column| dialect.inserted(column)))
    );
    // In this order, the first assignment does not change the result of the second.
    let changes = ["first_id", "due_at"].map(|column| {
        format!("{column} = CASE WHEN {is_later} THEN {} ELSE {k}.{column} END", dialect.inserted(column))
    });
    let upsert = format!(
        "INSERT INTO {k} (key_id, consumer_name, source, due_at, first_id) VALUES {} {} {}",
        list(keys.iter().map(row)),
        dialect.on_duplicate("key_id"),
        list(changes)
    );
    db.write(CALL, &upsert, &[]).await.map(|_| key_ids(&keys))
}

/// The SET list of a replay.
fn replayed(dialect: &Dialect, state: State) -> String {
    let now = dialect.clock.now;
    if state != State::Dead {
        return format!("due_at = CASE WHEN due_at > {now} THEN {now} ELSE due_at END");
    }
    let note = noted(dialect, REPLAYED);
    format!(
        "state = 'waiting', due_at = {now}, attempts = 0, gap_sequence = 0, gap_last_applied = NULL, {NO_TRIGGER}, \
         blocks_key = false, {note}"
    )
}

/// The assignment that adds an action to a row's history.
pub(super) fn noted(dialect: &Dialect, action: &str) -> String {
    noted_item(dialect, HistoryItem::action(action))
}

pub(in crate::failures) fn noted_item(dialect: &Dialect, item: HistoryItem) -> String {
    format!("history = history || {}", (dialect.text)(&history([item])))
}

fn history(items: impl IntoIterator<Item = HistoryItem>) -> String {
    items.into_iter().map(|item| serde_json::json!(item).to_string() + "\n").collect()
}

/// For each consumer of these rows, which have the id, consumer and message id, a condition that selects their messages.
fn messages<'a>(dialect: &Dialect, rows: impl IntoIterator<Item = &'a Row>) -> Vec<String> {
    let mut consumers = BTreeMap::<_, Vec<_>>::new();
    for (consumer, id) in rows.into_iter().filter_map(|row| row.text(1).zip(row.text(2))) {
        consumers.entry(consumer).or_default().push(id);
    }
    consumers.into_iter().map(|(consumer, ids)| messages_of(dialect, consumer, ids)).collect()
}

fn messages_of<'a>(dialect: &Dialect, consumer: &str, ids: impl IntoIterator<Item = &'a str>) -> String {
    format!(
        "consumer_name = {} AND message_id IN ({})",
        (dialect.text)(consumer),
        list(ids.into_iter().map(dialect.text))
    )
}

fn delete_attempts(messages: &str) -> String {
    format!("DELETE FROM {{attempts}} WHERE {messages}")
}

/// Lets messages be sent again after a success without an inbox record.
fn allow_call(dialect: &Dialect, messages: &str) -> String {
    format!(
        "UPDATE {{leases}} SET token = NULL, expires_at = {} WHERE {messages} AND {}",
        dialect.clock.now,
        is_unverified()
    )
}

/// A live lease belongs to a handler that is running another copy of the message.
fn delete_leases(dialect: &Dialect, messages: &str) -> String {
    format!(
        "DELETE FROM {{leases}} WHERE {messages} AND (token IS NULL OR expires_at <= {})",
        dialect.clock.now
    )
}

pub(super) async fn forget_leases(
    database: &dyn Database,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<(), StoreError> {
    const CALL: &str = "deleting the leases of discarded messages";
    let dialect = database.dialect();
    let mut db = database.executor().await?;
    let messages = messages_of(dialect, consumer.as_str(), ids.iter().map(|id| id.as_str()));
    db.write(CALL, &delete_leases(dialect, &messages), &[]).await?;
    db.commit(CALL, Durability::Full).await
}

pub(super) async fn import(
    db: &mut dyn Executor,
    scope: &Scope,
    letters: &[(Record, DeadLetter)],
) -> Result<u64, StoreError> {
    const CALL: &str = "importing dead letters";
    let mut new = Vec::new();
    for chunk in letters.chunks(MAX_INSERT_ROWS) {
        let fingerprints = list(chunk.iter().map(|(record, _)| (db.dialect().text)(&record.fingerprint)));
        let find = format!("SELECT id FROM {{failures}} WHERE fingerprint IN ({fingerprints})");
        let known = rows::ids(&db.write(CALL, &find, &[]).await?);
        let (sql, values) = insert_dead(db.dialect(), scope, chunk);
        db.write(CALL, &sql, &values).await?;
        // A concurrent import has moved its rows below the offset.
        let found = rows::ids(&db.write(CALL, &find, &[]).await?);
        new.extend(found.into_iter().filter(|id| *id > IMPORT_OFFSET && !known.contains(id)));
    }
    db.write(
        CALL,
        &format!(
            "UPDATE {{failures}} {} SET id = id - {IMPORT_OFFSET} WHERE id IN ({})",
            db.dialect().using("PRIMARY"),
            list(&new)
        ),
        &[],
    )
    .await?;
    db.commit(CALL, Durability::Full).await.map(|()| new.len() as u64)
}

fn insert_dead(dialect: &Dialect, scope: &Scope, letters: &[(Record, DeadLetter)]) -> (String, Vec<Value>) {
    insert_new(dialect, letters, |columns, (record, letter)| {
        columns.identity(record, record.key_id);
        columns.message(dialect, scope, record);
        columns.set("state", "'dead'");
        columns.set("attempts", letter.attempts.unwrap_or(0));
        for (column, time) in
            [("first_failed_at", letter.first_failed_at), ("last_failed_at", letter.last_failed_at)]
        {
            columns.set(column, time.map_or_else(|| "NULL".to_owned(), |time| dialect.clock.at(time)));
        }
        columns.bind("failure_class", Value::Text(letter.class.map(|class| class.to_string())));
        columns.bind("cause", Value::Text(letter.error.as_deref().map(cause)));
        columns.bind("last_error", Value::Text(letter.error.clone()));
        columns.bind(
            "history",
            Value::text(history(
                HistoryItem::last_failure(letter).into_iter().chain([HistoryItem::action("imported")]),
            )),
        );
    })
}
