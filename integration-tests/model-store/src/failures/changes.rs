//! Replays, discards, dead-letters and imports rows.

use std::collections::BTreeMap;

use aftercommit_core::{FailureClass, StoreError};
use aftercommit_inbox::dead_letters::{DeadLetter, State};
use aftercommit_inbox::driver::dead_letters::{HistoryItem, Span};
use aftercommit_inbox::driver::failures::{KeyId, Record, Scope};

use super::{successors, table};
use crate::counters;
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::{FailureRow, KeyRow, LeaseRow, MessageKey};
use crate::session::ModelSession;

/// Whether a row has kept its state since a run began.
pub(super) fn is_unchanged(row: &FailureRow, state: State, span: Span) -> bool {
    row.state == state && row.due_at <= span.due_by && row.listed_at() <= span.failed_by
}

pub(super) async fn apply(
    session: &mut ModelSession,
    state: State,
    span: Span,
    replay: &[i64],
    discard: &[i64],
) -> Result<Vec<i64>, StoreError> {
    const CALL: &str = "changing stored messages";
    let (replays, ids) = (replay.len(), [replay, discard].concat());
    let (wanted, mut snapshot) = (ids.clone(), None);
    let lock = move |db: &mut Engine| {
        let keys = snapshot.get_or_insert_with(|| keys_of(db, &wanted, |row| is_unchanged(row, state, span)));
        keys.iter().map(|(id, key)| make_due(db, *id, key).map(|()| *id)).collect()
    };
    let keys: Vec<KeyId> = session.write(CALL, lock).await?;
    let change = move |db: &mut Engine| {
        let is_selected = |row: &FailureRow| is_unchanged(row, state, span) && keys.contains(&row.key_id);
        let mut changed = Vec::new();
        for (index, id) in ids.iter().enumerate() {
            let Some(row) = db.failures.lock_if(id, is_selected)? else { continue };
            if index < replays { replay_row(db, row) } else { discard_row(db, &row) }?;
            changed.push(*id);
        }
        delete_empty_keys(db, &keys)?;
        Ok(changed)
    };
    let changed = session.write(CALL, change).await?;
    session.commit_durably(CALL).await.map(|()| changed)
}

pub(super) fn dead_letter(db: &mut Engine, ids: &[i64]) -> Executed<Vec<i64>> {
    let is_retrying = |row: &FailureRow| row.state == State::Retrying;
    let selected: Vec<i64> =
        ids.iter().copied().filter(|id| db.failures.get(id).is_some_and(is_retrying)).collect();
    let keys = lock_keys(db, &selected)?;
    let mut changed = Vec::new();
    for id in selected {
        let Some(row) = db.failures.lock_if(&id, is_retrying)? else { continue };
        let last_failed_at = Some(row.listed_at());
        let mut row =
            FailureRow { state: State::Dead, due_at: db.now(), last_failed_at, trigger: None, ..row };
        row.history.push(HistoryItem::action("dead-lettered"));
        if let Some(key) = row.message_key() {
            counters::reset(db, &key)?;
        }
        table::put(db, row)?;
        changed.push(id);
    }
    delete_empty_keys(db, &keys)?;
    for key in keys {
        successors::record_waiting(db, key)?;
    }
    Ok(changed)
}

/// Creates or locks the rows' keys, and makes them due.
pub(super) fn lock_keys(db: &mut Engine, ids: &[i64]) -> Executed<Vec<KeyId>> {
    keys_of(db, ids, |_| true).iter().map(|(id, key)| make_due(db, *id, key).map(|()| *id)).collect()
}

pub(super) fn delete_empty_keys(db: &mut Engine, keys: &[KeyId]) -> Executed {
    for id in keys {
        if !table::rows_of(db, *id).any(FailureRow::is_waiting) {
            db.keys.delete_if(id, |key| key.owner.is_none())?;
        }
    }
    Ok(())
}

fn keys_of(db: &Engine, ids: &[i64], is_selected: impl Fn(&FailureRow) -> bool) -> BTreeMap<KeyId, KeyRow> {
    let mut keys = BTreeMap::new();
    for row in ids.iter().filter_map(|id| db.failures.get(id)).filter(|row| is_selected(row)) {
        let new = || KeyRow { first_id: row.id, ..KeyRow::new(&row.consumer, &row.source, db.now()) };
        let key = keys.entry(row.key_id).or_insert_with(new);
        key.first_id = key.first_id.min(row.id);
    }
    keys
}

/// An owner reschedules its key when it releases it.
fn make_due(db: &mut Engine, id: KeyId, due: &KeyRow) -> Executed {
    db.keys.upsert(&id, due.clone(), |key| {
        if key.owner.is_none() {
            (key.due_at, key.first_id) = (key.due_at, key.first_id).min((due.due_at, due.first_id));
        }
    })
}

fn replay_row(db: &mut Engine, mut row: FailureRow) -> Executed {
    if row.is_waiting() {
        row.due_at = row.due_at.min(db.now());
    } else {
        row = FailureRow {
            state: State::Waiting,
            due_at: db.now(),
            attempts: 0,
            sequence: 0,
            last_applied: None,
            trigger: None,
            blocks_key: false,
            ..row
        };
        row.history.push(HistoryItem::action("replayed"));
        if let Some(key) = row.message_key() {
            db.attempts.delete(&key)?;
            if row.class == Some(FailureClass::Unverified) {
                let now = db.now();
                let allow_call = |lease: &mut LeaseRow| (lease.token, lease.expires_at) = (None, now);
                db.leases.update_if(&key, LeaseRow::is_unverified, allow_call)?;
            }
        }
    }
    table::put(db, row)
}

fn discard_row(db: &mut Engine, row: &FailureRow) -> Executed {
    table::delete_if(db, row.id, |_| true)?;
    let Some(key) = row.message_key() else { return Ok(()) };
    db.attempts.delete(&key)?;
    if db.leases.get(&key).is_some_and(LeaseRow::is_unverified) {
        return Ok(());
    }
    delete_ended_lease(db, &key)
}

pub(super) fn delete_ended_lease(db: &mut Engine, key: &MessageKey) -> Executed {
    let now = db.now();
    db.leases.delete_if(key, |lease| !lease.is_live(now)).map(drop)
}

pub(super) fn import(db: &mut Engine, scope: &Scope, letters: &[(Record, DeadLetter)]) -> Executed<u64> {
    let mut imported = 0;
    for (record, letter) in letters {
        let mut row = table::new_row(db, scope, record);
        row.id -= table::IMPORT_OFFSET;
        row.attempts = letter.attempts.and_then(|attempts| attempts.try_into().ok()).unwrap_or(0);
        (row.state, row.class, row.last_error) = (State::Dead, letter.class, letter.error.clone());
        (row.first_failed_at, row.last_failed_at) = (letter.first_failed_at, letter.last_failed_at);
        row.history.extend(HistoryItem::last_failure(letter));
        row.history.push(HistoryItem::action("imported"));
        imported += u64::from(table::insert(db, row)?);
    }
    Ok(imported)
}
