//! Locks, reschedules and deletes key rows, and finds the first rows of a key.

use std::time::Duration;

use aftercommit_core::driver::key_rule::{KEYLESS, KeyRule};
use aftercommit_inbox::driver::failures::{Gap, KeyId, Scope};

use super::table::rows_of;
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::{FailureRow, KeyRow};
use crate::sequences::last_applied;

/// How often a key behind a dead letter is inspected.
const DEAD_RECHECK: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) enum Order {
    Sequence,
    DueTime,
}

pub(super) fn waiting(db: &Engine, key: KeyId, order: Order) -> Vec<&FailureRow> {
    let mut rows = Vec::from_iter(rows_of(db, key).filter(|row| row.is_waiting()));
    match order {
        Order::Sequence => rows.sort_by_key(|row| (row.sequence, row.id)),
        Order::DueTime => rows.sort_by_key(|row| (row.due_at, row.id)),
    }
    rows
}

pub(super) fn blocking_dead_letter(db: &Engine, scope: &Scope, key: KeyId) -> Option<i64> {
    let passes_keyless = scope.key_rule.as_deref().is_some_and(KeyRule::passes_keyless_dead_letters);
    let blocks = |row: &&FailureRow| {
        let is_keyless = row.ordering_key.as_ref().is_none_or(|key| key.starts_with(KEYLESS.as_bytes()));
        let is_passed = !scope.dead_letters_block || (passes_keyless && is_keyless);
        !is_passed || (scope.blocks_keys && row.blocks_key)
    };
    rows_of(db, key).filter(|row| !row.is_waiting()).filter(blocks).map(|row| row.id).min()
}

pub(super) fn is_blocked(db: &Engine, scope: &Scope, key: KeyId) -> bool {
    rows_of(db, key).any(FailureRow::is_waiting) || blocking_dead_letter(db, scope, key).is_some()
}

/// The last applied number of the key's aggregate, if its first early event may run.
pub(super) fn closed_gap(db: &Engine, key: &KeyRow) -> Option<i64> {
    let last = last_applied(db, &key.consumer, key.aggregate.as_ref()?);
    (key.next_sequence? - 1 <= last).then_some(last)
}

pub(crate) fn overdue(db: &Engine, selects: impl Fn(&KeyRow) -> bool) -> Duration {
    let earliest = db.keys.iter().filter(|(_, key)| selects(key)).map(|(_, key)| key.due_at).min();
    earliest.and_then(|due_at| (db.now() - due_at).try_into().ok()).unwrap_or_default()
}

/// Creates or locks a key row. With a delay, a key without an owner becomes due after that at the latest.
pub(super) fn lock(
    db: &mut Engine,
    scope: &Scope,
    id: KeyId,
    partition: i64,
    delay: Option<Duration>,
    gap: Option<&Gap>,
) -> Executed {
    let (due_at, aggregate) = (db.after(delay.unwrap_or_default()), gap.map(|gap| gap.aggregate.clone()));
    let new = KeyRow { partition, aggregate, ..KeyRow::new(&scope.consumer, &scope.source, due_at) };
    db.keys.upsert(&id, new, |key| {
        if delay.is_some() && key.owner.is_none() {
            key.due_at = key.due_at.min(due_at);
        }
        key.next_sequence = gap.map(|gap| gap.sequence.min(key.next_sequence.unwrap_or(i64::MAX)));
    })
}

/// Releases a key if it matches the condition: deletes it if it has no waiting row, or makes it due when its next row is.
pub(super) fn reschedule(
    db: &mut Engine,
    scope: &Scope,
    is_serial: bool,
    id: KeyId,
    condition: impl FnOnce(&KeyRow) -> bool,
) -> Executed {
    let Some(mut key) = db.keys.lock_if(&id, condition)? else { return Ok(()) };
    let order = if scope.blocks_keys && key.aggregate.is_none() { Order::Sequence } else { Order::DueTime };
    let rows = waiting(db, id, order);
    let Some(next) = rows.first() else { return db.keys.delete(&id) };
    (key.owner, key.first_id) = (None, if is_serial { next.id } else { key.first_id });
    key.next_sequence = rows.iter().map(|row| row.sequence).min().filter(|_| key.aggregate.is_some());
    key.due_at = if closed_gap(db, &key).is_some() {
        db.now()
    } else if blocking_dead_letter(db, scope, id).is_some_and(|dead| dead < next.id) {
        db.after(DEAD_RECHECK)
    } else if is_serial {
        next.due_at
    } else {
        next.due_at.max(db.now())
    };
    key.next_sequence.take_if(|sequence| *sequence == 0);
    db.keys.put(&id, key)
}
