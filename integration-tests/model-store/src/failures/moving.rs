//! Moves rows to another source. They keep their ids, and so their order.

use std::sync::Arc;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{Record, Scope};

use super::{changes, table};
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::FailureRow;
use crate::store::ModelStore;

const CALL: &str = "moving stored messages";
const BATCH_ROWS: usize = 200;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum NewSource {
    /// A newer message of a row's key may have been applied unnoticed, so the move is noted in the row's history.
    MayHaveDelivered,
    Unread,
}

pub(super) async fn next_batch(
    store: &ModelStore,
    from: &Scope,
    to: &Scope,
    after: i64,
    new_source: NewSource,
) -> Result<Vec<i64>, StoreError> {
    let from = from.clone();
    let to = to.clone();
    let mut session = store.session().await?;
    let moved = session.write(CALL, move |db| move_rows(db, &from, &to, after, new_source)).await?;
    let what = "an instance on the old source is handling them; stop it";
    let moved = moved.ok_or_else(|| StoreError::new(Fault::Conflict, format!("{CALL}: {what}")))?;
    session.commit_durably(CALL).await.map(|()| moved)
}

/// Returns `None` if one of their keys is leased.
fn move_rows(
    db: &mut Engine,
    from: &Scope,
    to: &Scope,
    after: i64,
    new_source: NewSource,
) -> Executed<Option<Vec<i64>>> {
    let mut ids = db
        .failures
        .keys_where(|id, row| *id > after && row.consumer == from.consumer && row.source == from.source);
    ids.truncate(BATCH_ROWS);
    let old_keys = changes::lock_keys(db, &ids)?;
    if old_keys
        .iter()
        .filter_map(|id| db.keys.get(id))
        .any(|key| key.owner.is_some() && key.due_at > db.now())
    {
        return Ok(None);
    }
    let mut unfinished = Vec::new();
    for id in &ids {
        let Some(row) = db.failures.lock(id)? else { continue };
        unfinished.extend(row.is_waiting().then_some(row.id));
        db.failures_by_fingerprint.delete(&row.fingerprint)?;
        let mut row = in_scope(db, row, from, to);
        if new_source == NewSource::MayHaveDelivered {
            row.history.push(HistoryItem::action("moved"));
        }
        table::put(db, row)?;
    }
    for key in &old_keys {
        if !table::rows_of(db, *key).any(FailureRow::is_waiting) {
            db.keys.delete(key)?;
        }
    }
    changes::lock_keys(db, &unfinished)?;
    Ok(Some(ids))
}

/// Returns the row as the new source has it.
fn in_scope(db: &Engine, mut row: FailureRow, from: &Scope, to: &Scope) -> FailureRow {
    let message = Arc::new(table::message(&row).0);
    let record_in = |scope, id| Record::with_type(scope, Arc::clone(&message), id, row.event_type.clone());
    let is_derived = record_in(from, row.message_id.clone()).fingerprint == row.fingerprint;
    let mut record = record_in(to, row.message_id.clone().filter(|_| is_derived));
    // If both sources delivered a message, each copy keeps its place and history, and the inbox deduplicates them.
    if db.failures_by_fingerprint.contains(&record.fingerprint) {
        record = Record::new(to, message, None);
    }
    // Under its message key, the dead letter of an early event would block the missing event.
    let was_early = !row.is_waiting() && row.sequence != 0;
    row.key_id = row.ordering_key.as_ref().filter(|_| !was_early).map_or(record.key_id, |key| to.key_id(key));
    row.fingerprint = record.fingerprint;
    row.source.clone_from(&to.source);
    // An aggregate's name may depend on the source, so an instance has to find the gap again.
    if row.state == State::Early {
        row = FailureRow { state: State::Waiting, due_at: db.now(), sequence: 0, last_applied: None, ..row };
    }
    row
}
