//! Records a dead letter's successor, which is the next message of its key, in its history.
//!
//! The inbox then shows whether the dead letter was overtaken, so no handler's transaction has to record that. The successor is
//! recorded once, under the key's lock, and before it can run. That needs blocking keys, whose lookup every message passes.

use std::collections::HashSet;

use aftercommit_core::{MessageId, StoreError};
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{KeyId, Record};
use aftercommit_inbox::driver::store::InboxRecord;

use super::keys::{IN_ORDER, first_waiting};
use crate::executor::{Dialect, Executor, Row, list};

const CALL: &str = "recording the message that follows a dead letter";

const MAX_UNORDERED: usize = 20;

/// The action of the history item.
pub(super) const FOLLOWED: &str = "followed";

/// A failed attempt's field that is true if its instance records successors.
pub(super) const IS_TRACKED: &str = "tracked";

/// A failed attempt's field that is true if the row blocks its key as a dead letter, so that no successor can run first.
pub(super) const IS_BLOCKING: &str = "blocking";

/// Begins the history of a message whose first failure spent no attempt. It has only the fields above, and operators do not see it.
pub(super) fn start_of_tracking(is_blocking: bool) -> String {
    serde_json::json!({ IS_TRACKED: true, IS_BLOCKING: is_blocking }).to_string()
}

/// Whether a row has no successor. Quotes are escaped inside a JSON string, so no error can match.
pub(super) fn has_none() -> String {
    format!(r#"history NOT LIKE '%"action":"{FOLLOWED}"%'"#)
}

/// The id of a key's newest dead letter, if that has no successor. It reads the index as [`first_dead`](super::keys::first_dead) does.
pub(super) fn awaiting(dialect: &Dialect, key: &str) -> String {
    let rows = if dialect.is_mysql {
        format!("dead_key = {key} ORDER BY /*!80000 dead_key DESC, */")
    } else {
        format!("key_id BETWEEN {key} AND {key} AND state = 'dead' ORDER BY key_id DESC,")
    };
    let has_none = has_none();
    let index = dialect.using("dead_in_order");
    format!(
        "(SELECT CASE WHEN {has_none} THEN id END FROM {{failures}} {index} WHERE {rows} id DESC LIMIT 1)"
    )
}

/// Records the first of a key's unhandled messages as the successor of an [`awaiting`] dead letter.
pub(super) async fn record_arrived(
    db: &mut dyn Executor,
    dead_letter: i64,
    unhandled: &[&Record],
) -> Result<(), StoreError> {
    // A redelivery of a stored message is not newer.
    let fingerprints = list(unhandled.iter().map(|record| (db.dialect().text)(&record.fingerprint)));
    let find = format!("SELECT fingerprint FROM {{failures}} WHERE fingerprint IN ({fingerprints})");
    let stored: HashSet<_> = db.write(CALL, &find, &[]).await?.iter().map(|row| row.string(0)).collect();
    let Some(next) = unhandled.iter().find(|record| !stored.contains(&record.fingerprint)) else {
        return Ok(());
    };
    let successor = next.message_id.clone().map(|id| InboxRecord::new(id, next.event_type.as_deref()));
    let sql = record(db.dialect(), dead_letter, successor);
    db.write(CALL, &sql, &[]).await.map(drop)
}

/// Records the first waiting row of each key as the successor of its [`awaiting`] dead letter.
pub(super) async fn record_waiting(db: &mut dyn Executor, keys: &[KeyId]) -> Result<(), StoreError> {
    if keys.is_empty() {
        return Ok(());
    }
    let dialect = db.dialect();
    let wanted = dialect.rows(keys.iter().map(|key| (dialect.text)(&key.to_string())));
    let [row, message, event_type] = ["id", "message_id", "event_type"]
        .map(|column| first_waiting(dialect, column, "w.wanted", IN_ORDER, 1));
    let find = format!(
        "WITH w (wanted) AS ({wanted}) SELECT {}, ({row}), ({message}), ({event_type}) FROM w",
        awaiting(dialect, "w.wanted")
    );
    let found = db.write(CALL, &find, &[]).await?;
    let behind = found.iter().filter(|row| row.int(0) < row.int(1));
    let sql = Vec::from_iter(behind.filter_map(|row| Some(record(dialect, row.int(0)?, successor(row, 2)))));
    if sql.is_empty() { Ok(()) } else { db.write(CALL, &sql.join("; "), &[]).await.map(drop) }
}

/// Where keys do not block, records each later row of a provisional dead letter's key, because any of them may run first. Its source is
/// quiet, so they are few. A new message makes the dead letter due before it runs, and needs no record.
pub(super) async fn record_all(
    db: &mut dyn Executor,
    dead_letter: i64,
    key: KeyId,
) -> Result<(), StoreError> {
    let dialect = db.dialect();
    let find =
        first_waiting(dialect, "id, message_id, event_type", &format!("'{key}'"), IN_ORDER, MAX_UNORDERED);
    let found = db.write(CALL, &find, &[]).await?;
    let later = found.iter().filter(|row| row.int(0) > Some(dead_letter));
    let mut sql = Vec::from_iter(later.map(|row| record(dialect, dead_letter, successor(row, 1))));
    // A successor without an id stands for the unknown ones.
    sql.extend((found.len() == MAX_UNORDERED).then(|| record(dialect, dead_letter, None)));
    if sql.is_empty() { Ok(()) } else { db.write(CALL, &sql.join("; "), &[]).await.map(drop) }
}

/// Decodes a message's id in this column, and its event type in the next.
fn successor(row: &Row, column: usize) -> Option<InboxRecord> {
    Some(InboxRecord::new(MessageId::new(row.text(column)?).ok()?, row.text(column + 1)))
}

fn record(dialect: &Dialect, dead_letter: i64, successor: Option<InboxRecord>) -> String {
    format!("UPDATE {{failures}} SET {} WHERE id = {dead_letter}", assignment(dialect, successor))
}

/// Adds a successor to a row's history. `None` is an unknown one.
pub(super) fn assignment(dialect: &Dialect, successor: Option<InboxRecord>) -> String {
    let mut item = HistoryItem::action(FOLLOWED);
    if let Some(successor) = successor {
        item.successor = Some(successor.id.to_string());
        item.successor_type = successor.event_type;
    }
    let line = (dialect.text)(&format!("{}\n", serde_json::json!(item)));
    format!("history = history || {line}")
}
