//! Records the message that follows a dead letter, and finds the dead letters that it has overtaken.

use aftercommit_core::MessageId;
use aftercommit_inbox::driver::dead_letters::{HistoryItem, Objection};
use aftercommit_inbox::driver::failures::{KeyId, Record, Trigger};
use aftercommit_inbox::driver::store::InboxRecord;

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
    record(db, id, next.message_id.clone().map(|id| InboxRecord::new(id, next.event_type.as_deref())))
}

pub(super) fn record_waiting(db: &mut Engine, key: KeyId) -> Executed {
    let first = keys::waiting(db, key, keys::Order::Sequence).first().copied();
    let Some((id, next)) = awaiting(db, key).zip(first).filter(|(id, next)| *id < next.id) else {
        return Ok(());
    };
    let successor = as_successor(next);
    record(db, id, successor)
}

pub(super) fn record_all(db: &mut Engine, dead_letter: i64, key: KeyId) -> Executed {
    let later = keys::waiting(db, key, keys::Order::Sequence).into_iter().filter(|row| row.id > dead_letter);
    let ids = Vec::from_iter(later.map(as_successor));
    ids.into_iter().try_for_each(|id| record(db, dead_letter, id))
}

fn as_successor(row: &FailureRow) -> Option<InboxRecord> {
    Some(InboxRecord::new(row.message_id.clone()?, row.event_type.as_deref()))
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
    row.ordering_key.as_ref()?;
    let dead =
        Vec::from_iter(table::rows_of(db, row.key_id).filter(|it| !it.is_waiting() && it.id >= row.id));
    let is_applied = |item: &HistoryItem| {
        let id = item.successor.as_deref().and_then(|id| MessageId::new(id).ok());
        id.is_some_and(|id| db.has_record(&(row.consumer.clone(), id), item.successor_type.as_deref()))
    };
    let is_stored = |id: &str| {
        let mut copies = table::rows_of(db, row.key_id).filter(|it| it.message_id_text() == id);
        copies.any(|it| !it.is_waiting() || has_none(it))
    };
    if dead.iter().flat_map(|it| &it.history).any(is_applied) {
        return Some(Objection::Overtaken);
    }
    let is_unknown = |it: &&FailureRow| !is_complete(it) || successors(it).any(|id| !is_stored(id));
    dead.iter().any(is_unknown).then_some(Objection::MaybeOvertaken)
}

fn has_none(row: &FailureRow) -> bool {
    row.history.iter().all(|item| item.action.as_deref() != Some(FOLLOWED))
}

pub(super) fn record(db: &mut Engine, dead_letter: i64, successor: Option<InboxRecord>) -> Executed {
    let Some(mut row) = db.failures.lock(&dead_letter)? else { return Ok(()) };
    let mut item = HistoryItem::action(FOLLOWED);
    if let Some(successor) = successor {
        item.successor = Some(successor.id.to_string());
        item.successor_type = successor.event_type;
    }
    row.history.push(item);
    table::put(db, row)
}
