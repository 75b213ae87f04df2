//! The SQL of `FailureSession`.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{FailureClass, MessageId, StoreError};
use aftercommit_inbox::driver::failures::{Attempt, Gap, KeyId, Record, Scope, Transition, Trigger, cause};
use time::format_description::well_known::Rfc3339;

use super::blocking_rows::{any_row, listed, listing};
use super::changed_keys::{ChangedKeys, NEWEST};
use super::keys::{blocking_dead_letter, has_waiting, key_ids, reschedule};
use super::{auto_replays, envelope, successors, triggers};
use crate::executor::{Dialect, Durability, Executor, Value, list};
use crate::records;

/// The number of characters of a row's history that are kept. Its first line may therefore be incomplete.
const MAX_HISTORY: usize = 32_000;

/// A failed attempt's field that is true if no success confirmed it.
pub(super) const IS_PROVISIONAL: &str = "provisional";

/// The limits of one INSERT. The driver copies its parameters.
const MAX_INSERT_ROWS: usize = 100;
const MAX_INSERT_BYTES: usize = 1 << 20;

/// The columns of a statement with their expressions, and the parameters that those refer to.
#[derive(Default)]
pub(super) struct Columns {
    pub(super) columns: Vec<(&'static str, String)>,
    pub(super) values: Vec<Value>,
}

impl Columns {
    pub(super) fn set(&mut self, column: &'static str, expression: impl std::fmt::Display) {
        self.columns.push((column, expression.to_string()));
    }

    pub(super) fn bind(&mut self, column: &'static str, value: Value) {
        self.values.push(value);
        self.set(column, format!("${}", self.values.len()));
    }

    /// Adds the columns that never change.
    pub(super) fn message(&mut self, dialect: &Dialect, scope: &Scope, record: &Record) {
        self.bind("fingerprint", Value::text(&record.fingerprint));
        self.bind("consumer_name", Value::text(scope.consumer.as_str()));
        self.bind("source", Value::text(&scope.source));
        // MySQL computes a generated column before the default that it depends on.
        self.set("stored_at", dialect.clock.now);
        self.set("size", record.message.size());
        self.bind("message_key", Value::Bytes(record.ordering_key.clone()));
        self.bind("envelope", Value::text(envelope::encode(scope, record)));
        self.bind("body", Value::Bytes(record.message.body.clone()));
    }

    /// Adds the columns that depend on the consumer's settings.
    pub(super) fn identity(&mut self, record: &Record, key: KeyId) {
        self.bind("message_id", Value::Text(record.message_id.as_ref().map(MessageId::to_string)));
        self.bind(
            "event_type",
            Value::Text(record.event_type.as_ref().map(|text| readable(text, MAX_FIELD))),
        );
        self.set("key_id", format!("'{key}'"));
    }

    pub(super) fn attempt(
        &mut self,
        dialect: &Dialect,
        attempt: &Attempt,
        is_tracked: bool,
        is_blocking: bool,
        is_provisional: bool,
    ) {
        let Attempt { class, error, failures, .. } = attempt;
        let at = failures.last_at.format(&Rfc3339).ok();
        let mut entry = serde_json::json!({ "at": at, "attempt": failures.count, "class": class.as_str(), "error": error });
        entry[successors::IS_TRACKED] = is_tracked.into();
        entry[successors::IS_BLOCKING] = is_blocking.into();
        if is_provisional {
            entry[IS_PROVISIONAL] = true.into();
        }
        self.set("attempts", failures.count);
        self.set("first_failed_at", dialect.clock.at(failures.first_at));
        self.set("last_failed_at", dialect.clock.at(failures.last_at));
        self.error(*class, error);
        self.bind("history", Value::text(format!("{entry}\n")));
    }

    fn error(&mut self, class: FailureClass, error: &str) {
        self.set("failure_class", format!("'{class}'"));
        self.bind("cause", Value::text(cause(error)));
        self.bind("last_error", Value::text(error));
    }

    /// The SET list that writes the columns to the existing row.
    fn assignments(&self, dialect: &Dialect) -> String {
        let length = format!("{}({{failures}}.history)", dialect.char_length());
        let has_attempt = self.columns.iter().any(|(column, _)| *column == "attempts");
        list(self.columns.iter().map(|(column, new)| match *column {
            "first_failed_at" if !has_attempt => format!("{column} = coalesce({{failures}}.{column}, {new})"),
            "history" if !has_attempt => {
                format!("history = CASE WHEN {length} = 0 THEN {new} ELSE {{failures}}.history END")
            }
            "history" => format!(
                "history = substr({{failures}}.history, CASE WHEN {length} > {MAX_HISTORY} THEN {length} - {MAX_HISTORY} ELSE 1 END) || {new}"
            ),
            "message_id" | "event_type" => format!("{column} = coalesce({new}, {{failures}}.{column})"),
            _ => format!("{column} = {new}"),
        }))
    }

    /// Returns the names and the expressions as SQL lists, and begins another row.
    fn take_row(&mut self) -> (String, String) {
        let (names, expressions): (Vec<_>, Vec<_>) = self.columns.drain(..).unzip();
        (format!("({})", list(names)), format!("({})", list(expressions)))
    }
}

pub(crate) async fn store(
    db: &mut dyn Executor,
    scope: &Scope,
    record: &Record,
    row: Option<i64>,
    transition: &Transition,
) -> Result<(), StoreError> {
    const CALL: &str = "storing a failed message";
    let dialect = db.dialect();
    let gap = transition.gap.as_ref();
    let key = gap.map_or(record.key_id, |gap| scope.aggregate_key_id(&gap.aggregate));
    let may_have_successor = transition.delay.is_none() && row.is_some() && scope.blocks_keys;
    if may_have_successor {
        // Otherwise neither this transaction nor a concurrent append would see the other's row.
        let lock = format!("SELECT 1 FROM {{failure_keys}} WHERE key_id = '{key}' {}", dialect.for_update);
        db.write(CALL, &lock, &[]).await?;
    }
    if let Some(delay) = transition.delay {
        db.write(CALL, &lock_key(dialect, scope, key, record.partition, Some(delay), gap), &[]).await?;
    } else if let Some(id) = &record.message_id {
        let [consumer, id] = [scope.consumer.as_str(), id.as_str()].map(dialect.text);
        db.write(
            CALL,
            &format!("UPDATE {{attempts}} SET failures = 0, starts = 0 WHERE consumer_name = {consumer} AND message_id = {id}"),
            &[],
        )
        .await?;
    }
    let mut columns = Columns::default();
    columns.identity(record, key);
    columns.set("state", format!("'{}'", transition.state().as_str()));
    columns.set("due_at", dialect.clock.after(transition.delay.unwrap_or_default()));
    columns.set("gap_sequence", gap.map_or(0, |gap| gap.sequence));
    columns.bind("gap_last_applied", Value::Int(gap.map(|gap| gap.last_applied)));
    let [awaits, route_version] = auto_replays::trigger_values(triggers::after(transition));
    columns.bind("awaits", awaits);
    columns.bind("route_version", route_version);
    let is_provisional_with_key = triggers::is_provisional_with_key(record, transition);
    columns.set("blocks_key", is_provisional_with_key && scope.blocks_keys);
    let is_tracked = scope.blocks_keys && gap.is_none();
    let is_blocking = scope.dead_letter_blocks(record.ordering_key.as_deref());
    if let Some(attempt) = &transition.attempt {
        let is_provisional = transition.trigger == Some(Trigger::Traffic);
        columns.attempt(dialect, attempt, is_tracked, is_blocking, is_provisional);
    } else if let Some(error) = &transition.error {
        columns.set("first_failed_at", dialect.clock.now);
        columns.set("last_failed_at", dialect.clock.now);
        columns.error(FailureClass::Transient, error);
        if is_tracked {
            // An operator may dead-letter it before it spends an attempt.
            let start = successors::start_of_tracking(is_blocking);
            columns.bind("history", Value::text(start + "\n"));
        }
    }
    let assignments = columns.assignments(dialect);
    let sql = if let Some(row) = row {
        // An operator may have moved the row since its lease expired.
        let source = (dialect.text)(&scope.source);
        format!(
            "UPDATE {{failures}} SET {assignments} WHERE id = {row} AND source = {source} AND {IS_NOT_DEAD}"
        )
    } else {
        columns.message(dialect, scope, record);
        let (names, row) = columns.take_row();
        // A copy that has another key moves the row there. These come first, so that MySQL compares the old key.
        let moved = list(["message_key", "envelope"].map(|column| {
            let new = dialect.inserted(column);
            format!(
                "{column} = CASE WHEN {{failures}}.key_id = '{key}' THEN {{failures}}.{column} ELSE {new} END"
            )
        }));
        format!(
            "INSERT INTO {{failures}} {names} VALUES {row} {} {moved}, {assignments}",
            dialect.on_duplicate("fingerprint")
        )
    };
    db.write(CALL, &sql, &columns.values).await?;
    if may_have_successor {
        successors::record_waiting(db, &[key]).await?;
    }
    if let Some(row) = row
        && is_provisional_with_key
        && !scope.blocks_keys
    {
        successors::record_all(db, row, key).await?;
    }
    db.commit(CALL, Durability::Full).await
}

pub(crate) async fn contains(db: &mut dyn Executor, row: i64) -> Result<bool, StoreError> {
    let sql = format!("SELECT 1 FROM {{failures}} WHERE id = {row}");
    Ok(!db.read("looking up a stored message", &sql).await?.is_empty())
}

/// Creates or locks a key row. With a delay, the key becomes due after that at the latest.
fn lock_key(
    dialect: &Dialect,
    scope: &Scope,
    key: KeyId,
    partition: i64,
    delay: Option<Duration>,
    gap: Option<&Gap>,
) -> String {
    let [consumer, source] = [scope.consumer.as_str(), &scope.source].map(dialect.text);
    let due = dialect.clock.after(delay.unwrap_or_default());
    let is_scheduled = delay.is_some();
    let gap = gap.map_or_else(
        || "NULL, NULL".to_owned(),
        |gap| format!("{}, {}", (dialect.text)(&gap.aggregate), gap.sequence),
    );
    let k = "{failure_keys}";
    let on_duplicate = dialect.on_duplicate("key_id");
    let [new_due, new_next] = ["due_at", "next_sequence"].map(|column| dialect.inserted(column));
    format!(
        "INSERT INTO {k} (key_id, consumer_name, source, partition_id, due_at, aggregate_id, next_sequence) \
         VALUES ('{key}', {consumer}, {source}, {partition}, {due}, {gap}) {on_duplicate} \
         due_at = CASE WHEN {is_scheduled} AND {k}.owner IS NULL AND {new_due} < {k}.due_at THEN {new_due} ELSE {k}.due_at END, \
         next_sequence = CASE WHEN {k}.next_sequence < {new_next} THEN {k}.next_sequence ELSE {new_next} END"
    )
}

fn is_blocked(dialect: &Dialect, scope: &Scope, key: &str) -> String {
    format!("{} OR {} IS NOT NULL", has_waiting(dialect, key), blocking_dead_letter(dialect, scope, key))
}

pub(crate) async fn blocked(
    db: &mut dyn Executor,
    scope: &Scope,
    keys: &[KeyId],
) -> Result<Vec<KeyId>, StoreError> {
    const CALL: &str = "looking up blocked keys";
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = db.dialect().rows(keys.iter().map(|key| (db.dialect().text)(&key.to_string())));
    let mut needs_append = is_blocked(db.dialect(), scope, "w.wanted");
    if scope.passes_dead_letters() {
        needs_append += &format!(" OR {} IS NOT NULL", successors::awaiting(db.dialect(), "w.wanted"));
    }
    let sql = format!("WITH w (wanted) AS ({wanted}) SELECT wanted FROM w WHERE {needs_append}");
    let Some(mut changed) = ChangedKeys::lock(scope).await else {
        return Ok(key_ids(&db.read(CALL, &sql).await?));
    };
    // Planning the full query takes several times as long.
    if changed.found_no_rows() && db.read(CALL, &any_row(db.dialect(), &scope.consumer)).await?.is_empty() {
        return Ok(Vec::new());
    }
    let rows = db.read(CALL, &format!("{sql}; {}", listing(db.dialect(), scope, &NEWEST))).await?;
    changed.refresh(db, listed(&rows)).await?;
    Ok(key_ids(&rows).into_iter().chain(keys.iter().copied().filter(|key| changed.blocks(*key))).collect())
}

pub(crate) async fn append(
    db: &mut dyn Executor,
    scope: &Scope,
    records: &[Record],
) -> Result<bool, StoreError> {
    const CALL: &str = "storing messages of a blocked key";
    let (dialect, Some(&Record { key_id: key, partition, .. })) = (db.dialect(), records.first()) else {
        return Ok(true);
    };
    let is_blocked_elsewhere = ChangedKeys::lock(scope).await.is_some_and(|changed| changed.blocks(key));
    let ids: Vec<&MessageId> = records.iter().filter_map(|record| record.message_id.as_ref()).collect();
    // A duplicate could otherwise wait until its inbox record is pruned.
    let sql = format!(
        "{}; SELECT {is_blocked_elsewhere} OR {}, {}; {}",
        lock_key(dialect, scope, key, partition, None, None),
        is_blocked(dialect, scope, &format!("'{key}'")),
        successors::awaiting(dialect, &format!("'{key}'")),
        dialect.select_recorded(&scope.consumer, &ids),
    );
    let found = db.write(CALL, &sql, &[]).await?;
    let handled: HashMap<_, _> = found
        .iter()
        .skip(1)
        .filter_map(records::decode)
        .map(|handled| (handled.id.clone(), handled))
        .collect();
    let is_duplicate = |record: &Record| {
        let handled = record.message_id.as_ref().and_then(|id| handled.get(id));
        handled.is_some_and(|handled| handled.matches(record.event_type.as_deref()))
    };
    let new: Vec<&Record> = records.iter().filter(|record| !is_duplicate(record)).collect();
    if let Some(dead_letter) = found.first().and_then(|key| key.int(1)) {
        successors::record_arrived(db, dead_letter, &new).await?;
    }
    if !found.first().is_some_and(|key| key.is_true(0)) {
        return db.commit(CALL, Durability::Unsynced).await.map(|()| false);
    }
    write_waiting(db, CALL, scope, &new).await?;
    db.commit(CALL, Durability::Full).await?;
    if new.is_empty() {
        db.confirm_records().await?;
    }
    Ok(true)
}

pub(super) async fn enqueue(
    db: &mut dyn Executor,
    scope: &Scope,
    records: &[Record],
) -> Result<(), StoreError> {
    const CALL: &str = "storing messages";
    let keys = BTreeMap::from_iter(records.iter().map(|record| (record.key_id, record.partition)));
    let locks = Vec::from_iter(
        keys.iter().map(|(key, partition)| lock_key(db.dialect(), scope, *key, *partition, None, None)),
    );
    db.write(CALL, &locks.join("; "), &[]).await?;
    write_waiting(db, CALL, scope, &Vec::from_iter(records)).await?;
    // The keys become due in the order of their rows.
    let keys = Vec::from_iter(keys.into_keys());
    db.write(CALL, &reschedule(db.dialect(), scope, true, &keys, "owner IS NULL"), &[]).await?;
    successors::record_waiting(db, &keys).await?;
    db.commit(CALL, Durability::Full).await
}

/// Inserts rows whose keys are locked.
async fn write_waiting(
    db: &mut dyn Executor,
    call: &'static str,
    scope: &Scope,
    new: &[&Record],
) -> Result<(), StoreError> {
    let dialect = db.dialect();
    let largest = new.iter().map(|record| record.message.size()).max().unwrap_or(0);
    for chunk in new.chunks((MAX_INSERT_BYTES / largest.max(1)).clamp(1, MAX_INSERT_ROWS)) {
        let (sql, values) = insert_new(dialect, chunk, |columns, record| {
            columns.identity(record, record.key_id);
            columns.set("state", "'waiting'");
            columns.set("due_at", dialect.clock.now);
            columns.message(dialect, scope, record);
        });
        db.write(call, &sql, &values).await?;
    }
    Ok(())
}

/// An INSERT that skips the messages which are already stored, and its parameters. `fill` sets the same columns for each item.
pub(super) fn insert_new<T>(
    dialect: &Dialect,
    items: &[T],
    fill: impl Fn(&mut Columns, &T),
) -> (String, Vec<Value>) {
    let mut columns = Columns::default();
    let mut names = String::new();
    let rows = list(items.iter().map(|item| {
        fill(&mut columns, item);
        let row;
        (names, row) = columns.take_row();
        row
    }));
    let on_duplicate = dialect.skip_duplicate("fingerprint");
    (format!("INSERT INTO {{failures}} {names} VALUES {rows} {on_duplicate}"), columns.values)
}

/// For statements that select rows by id. Written plainly, it would let a planner with stale statistics scan a partial index.
const IS_NOT_DEAD: &str = "state || '' <> 'dead'";

/// Deletes handled rows.
pub(crate) fn remove(dialect: &Dialect, rows: &[impl ToString]) -> String {
    format!(
        "{} AND {IS_NOT_DEAD}",
        dialect.delete("{failures}", "PRIMARY", "id", rows.iter().map(ToString::to_string))
    )
}
