//! Records the message that follows a dead letter, and finds the dead letters that it has overtaken.

use aftercommit_core::MessageId;
use aftercommit_core::driver::key_rule::keyless_partition;
use aftercommit_inbox::driver::dead_letters::{HistoryItem, Objection};
use aftercommit_inbox::driver::failures::{KeyId, Record, Trigger};

use super::{keys, table};
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::FailureRow;

const FOLLOWED: &str = "followed";

/// The id of a key's newest dead letter, if that has no successor.
pub(super) fn awaiting(db: &Engine, key: KeyId) -> Option<i64> {
    let newest = table::rows_of(db, key).filter(|row| !row.is_waiting()).max_by_key(|row| row.id)?;
    has_none(newest).then_some(newest.id)
}

pub(super) fn record_arrived(db: &mut Engine, key: KeyId, unhandled: &[Record]) -> Executed {
    let next = unhandled.iter().find(|record| !db.failures_by_fingerprint.contains(&record.fingerprint));
    let Some((id, next)) = awaiting(db, key).zip(next) else { return Ok(()) };
    record(db, id, next.message_id.as_ref().map(ToString::to_string))
}

pub(super) fn record_waiting(db: &mut Engine, key: KeyId) -> Executed {
    let first = keys::waiting(db, key, keys::Order::Sequence).first().copied();
    let Some((id, next)) = awaiting(db, key).zip(first).filter(|(id, next)| *id < next.id) else {
        return Ok(());
    };
    let successor = next.message_id.as_ref().map(ToString::to_string);
    record(db, id, successor)
}

pub(super) fn record_all(db: &mut Engine, dead_letter: i64, key: KeyId) -> Executed {
    let later = keys::waiting(db, key, keys::Order::Sequence).into_iter().filter(|row| row.id > dead_letter);
    let ids = Vec::from_iter(later.map(|row| row.message_id.as_ref().map(ToString::to_string)));
    ids.into_iter().try_for_each(|id| record(db, dead_letter, id))
}

fn successors(row: &FailureRow) -> impl Iterator<Item = &str> {
    row.history.iter().filter_map(|item| item.successor.as_deref())
}

/// Whether the next message would have been recorded with its id.
fn is_complete(row: &FailureRow) -> bool {
    let is_provisional = row.trigger == Some(Trigger::Traffic);
    let is_tracked = |(index, item): (usize, &HistoryItem)| match item.action.as_deref() {
        Some(FOLLOWED) => index > 0 && item.successor.is_some(),
        Some(action) => index > 0 && matches!(action, "replayed" | "dead-lettered"),
        None => row.tracked.contains(&index) || is_provisional && item.provisional,
    };
    !row.history.is_empty() && row.history.iter().enumerate().all(is_tracked)
}

/// What this dead letter's successor, or that of a later one of its key, shows.
pub(super) fn objection(db: &Engine, row: &FailureRow) -> Option<Objection> {
    row.ordering_key.as_deref().filter(|key| keyless_partition(key).is_none())?;
    let dead =
        Vec::from_iter(table::rows_of(db, row.key_id).filter(|it| !it.is_waiting() && it.id >= row.id));
    let is_applied =
        |id: &str| MessageId::new(id).is_ok_and(|id| db.records.contains(&(row.consumer.clone(), id)));
    let is_stored = |id: &str| {
        let mut copies = table::rows_of(db, row.key_id).filter(|it| it.message_id_text() == id);
        copies.any(|it| !it.is_waiting() || has_none(it))
    };
    if dead.iter().flat_map(|it| successors(it)).any(is_applied) {
        return Some(Objection::Overtaken);
    }
    let is_unknown = |it: &&FailureRow| !is_complete(it) || successors(it).any(|id| !is_stored(id));
    dead.iter().any(is_unknown).then_some(Objection::MaybeOvertaken)
}

fn has_none(row: &FailureRow) -> bool {
    row.history.iter().all(|item| item.action.as_deref() != Some(FOLLOWED))
}

pub(super) fn record(db: &mut Engine, dead_letter: i64, successor: Option<String>) -> Executed {
    let Some(mut row) = db.failures.lock(&dead_letter)? else { return Ok(()) };
    let mut item = HistoryItem::action(FOLLOWED);
    item.successor = successor;
    row.history.push(item);
    table::put(db, row)
}
