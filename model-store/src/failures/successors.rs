//! Records the message that follows a dead letter. The model does not evaluate that, but a lane makes the same calls as with SQL.

use aftercommit_inbox::failures::admin::HistoryItem;
use aftercommit_inbox::failures::{KeyId, Record};

use super::table;
use crate::engine::Engine;
use crate::error::Executed;

const FOLLOWED: &str = "followed";

/// The id of a key's newest dead letter, if that has no successor.
pub(super) fn awaiting(db: &Engine, key: KeyId) -> Option<i64> {
    let newest = table::rows_of(db, key).filter(|row| !row.is_waiting()).max_by_key(|row| row.id)?;
    newest.history.iter().all(|item| item.action.as_deref() != Some(FOLLOWED)).then_some(newest.id)
}

pub(super) fn record_arrived(db: &mut Engine, key: KeyId, unhandled: &[Record]) -> Executed {
    let next = unhandled.iter().find(|record| !db.failures_by_fingerprint.contains(&record.fingerprint));
    let Some((id, next)) = awaiting(db, key).zip(next) else { return Ok(()) };
    let Some(mut row) = db.failures.lock(&id)? else { return Ok(()) };
    let mut item = HistoryItem::action(FOLLOWED);
    item.successor = next.message_id.as_ref().map(ToString::to_string);
    row.history.push(item);
    table::put(db, row)
}
