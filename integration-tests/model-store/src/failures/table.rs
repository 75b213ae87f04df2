//! The failure table together with its indexes.

use aftercommit_core::Message;
use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{KeyId, Record, Scope};

use super::envelope;
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::FailureRow;

/// Ids start above this, so that imported dead letters can precede all other rows.
pub(super) const IMPORT_OFFSET: i64 = 1_000_000_000_000;

pub(super) const fn next_id(db: &mut Engine) -> i64 {
    db.failure_ids += 1;
    IMPORT_OFFSET + db.failure_ids
}

/// Creates a waiting row, without inserting it.
pub(super) fn new_row(db: &mut Engine, scope: &Scope, record: &Record) -> FailureRow {
    FailureRow {
        id: next_id(db),
        fingerprint: record.fingerprint.clone(),
        consumer: scope.consumer.clone(),
        source: scope.source.clone(),
        message_id: record.message_id.clone(),
        event_type: event_type(record),
        key_id: record.key_id,
        state: State::Waiting,
        stored_at: db.now(),
        due_at: db.now(),
        sequence: 0,
        last_applied: None,
        trigger: None,
        blocks_key: false,
        size: record.message.size(),
        attempts: 0,
        first_failed_at: None,
        last_failed_at: None,
        class: None,
        last_error: None,
        history: Vec::new(),
        tracked: Vec::new(),
        ordering_key: record.ordering_key.clone(),
        envelope: envelope::encode(scope, record).into(),
        body: record.message.body.clone(),
    }
}

pub(super) fn event_type(record: &Record) -> Option<String> {
    record.event_type.as_ref().map(|text| readable(text, MAX_FIELD))
}

/// Also returns whether the envelope is corrupt.
pub(super) fn message(row: &FailureRow) -> (Message, bool) {
    let (mut message, is_corrupt) = envelope::decode(Some(&row.envelope), row.ordering_key.clone());
    message.body.clone_from(&row.body);
    (message, is_corrupt)
}

/// Inserts a row unless its fingerprint has one.
pub(super) fn insert(db: &mut Engine, row: FailureRow) -> Executed<bool> {
    let is_new = db.failures_by_fingerprint.insert(&row.fingerprint, row.id)?;
    if is_new { put(db, row).map(|()| true) } else { Ok(false) }
}

pub(super) fn put(db: &mut Engine, row: FailureRow) -> Executed {
    let id = row.id;
    if let Some(old) = db.failures.lock(&id)? {
        db.failures_by_key.delete(&(old.key_id, id))?;
    }
    db.failures_by_fingerprint.put(&row.fingerprint, id)?;
    db.failures_by_key.put(&(row.key_id, id), ())?;
    db.failures.put(&id, row)
}

pub(crate) fn delete_if(db: &mut Engine, id: i64, condition: fn(&FailureRow) -> bool) -> Executed<bool> {
    let Some(row) = db.failures.delete_if(&id, condition)? else { return Ok(false) };
    db.failures_by_fingerprint.delete(&row.fingerprint)?;
    db.failures_by_key.delete(&(row.key_id, id)).map(|()| true)
}

pub(crate) fn delete_where(db: &mut Engine, condition: fn(&FailureRow) -> bool) -> Executed {
    let ids = db.failures.keys_where(|_, row| condition(row));
    ids.into_iter().try_for_each(|id| delete_if(db, id, condition).map(drop))
}

/// Deletes handled rows, but no dead letters, and returns them.
pub(super) fn remove(db: &mut Engine, rows: &[i64]) -> Executed<Vec<i64>> {
    let mut removed = Vec::new();
    for &id in rows {
        removed.extend(delete_if(db, id, FailureRow::is_waiting)?.then_some(id));
    }
    Ok(removed)
}

/// In no particular order.
pub(crate) fn rows_of(db: &Engine, key: KeyId) -> impl Iterator<Item = &FailureRow> {
    db.failures_by_key
        .range((key, i64::MIN)..=(key, i64::MAX))
        .filter_map(|((_, id), ())| db.failures.get(id))
}
