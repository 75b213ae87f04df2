//! Moves rows to another source. They keep their ids, and so their order.

use std::collections::HashSet;
use std::sync::Arc;

use aftercommit_core::{Fault, MessageId, StoreError};
use aftercommit_inbox::driver::failures::{Record, Scope};

use super::changes::{lock_keys, noted};
use super::{Admin, rows};
use crate::executor::{Dialect, Durability, Executor, Row, list};
use crate::failures::envelope;
use crate::failures::keys::{delete_empty_keys, has_key};

const CALL: &str = "moving stored messages";

/// A fingerprint depends on the body, so a batch is also limited by size.
const BATCH_ROWS: usize = 200;
const BATCH_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum NewSource {
    /// A newer message of a row's key may have been applied unnoticed, so the move is noted in the row's history.
    MayHaveDelivered,
    Unread,
}

pub(super) async fn next_batch(
    admin: &Admin,
    from: &Scope,
    to: &Scope,
    after: i64,
    new_source: NewSource,
) -> Result<Vec<i64>, StoreError> {
    let [consumer, source] = [from.consumer.as_str(), &from.source].map(admin.0.dialect().text);
    let is_unmoved = format!("consumer_name || '' = {consumer} AND source = {source}");
    let next = format!(
        "SELECT id, size FROM {{failures}} WHERE id > {after} AND {is_unmoved} ORDER BY id LIMIT {BATCH_ROWS}"
    );
    loop {
        let mut batch = admin.read_batch(&next).await?;
        let mut bytes = 0;
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        batch.retain(|row| {
            let has_room = bytes < BATCH_BYTES;
            bytes += row.count(1);
            has_room
        });
        let selected = format!("id IN ({}) AND {is_unmoved}", list(rows::ids(&batch)));
        let moved = move_rows(&mut *admin.0.executor().await?, from, to, &selected, new_source).await?;
        // Another run may have moved this batch.
        if !moved.is_empty() {
            return Ok(moved);
        }
    }
}

async fn move_rows(
    db: &mut dyn Executor,
    from: &Scope,
    to: &Scope,
    selected: &str,
    new_source: NewSource,
) -> Result<Vec<i64>, StoreError> {
    let dialect @ Dialect { clock, text, for_update, .. } = db.dialect();
    let old_keys = lock_keys(db, selected).await?;
    let leased = format!(
        "SELECT 1 FROM {{failure_keys}} WHERE {} AND owner IS NOT NULL AND due_at > {}",
        has_key(&old_keys),
        clock.now
    );
    if !db.write(CALL, &leased, &[]).await?.is_empty() {
        return Err(StoreError::new(
            Fault::Conflict,
            format!("{CALL}: an instance on the old source is handling them; stop it"),
        ));
    }
    let lock = format!(
        "SELECT id, fingerprint, message_id, envelope, message_key, body, state = 'early', state = 'dead' AND gap_sequence <> 0, \
         event_type FROM {{failures}} {} WHERE {selected} ORDER BY id {for_update}",
        dialect.using("PRIMARY")
    );
    let locked = db.write(CALL, &lock, &[]).await?;
    let records = Vec::from_iter(locked.iter().map(|row| record(row, from, to)));
    let fingerprints = list(records.iter().map(|record| text(&record.fingerprint)));
    let find = format!("SELECT fingerprint FROM {{failures}} WHERE fingerprint IN ({fingerprints})");
    let taken: HashSet<_> = db.write(CALL, &find, &[]).await?.iter().map(|row| row.string(0)).collect();
    let mut sql = Vec::from_iter(locked.iter().zip(records).map(|(row, record)| {
        // If both sources delivered a message, each copy keeps its place and history, and the inbox deduplicates them.
        let record =
            if taken.contains(&record.fingerprint) { Record::new(to, record.message, None) } else { record };
        update(dialect, row, to, &record, new_source)
    }));
    sql.push(delete_empty_keys(dialect, &old_keys, "true"));
    db.write(CALL, &sql.join("; "), &[]).await?;
    let ids = rows::ids(&locked);
    lock_keys(db, &format!("id IN ({}) AND state || '' <> 'dead'", list(&ids))).await?;
    db.commit(CALL, Durability::Full).await.map(|()| ids)
}

/// The row's record in the new scope. A fingerprint that was not derived from the message's id stays unique.
fn record(row: &Row, from: &Scope, to: &Scope) -> Record {
    let (mut message, _is_corrupt) = envelope::decode(row.text(3), row.bytes(4));
    message.body = row.bytes(5);
    let message = Arc::new(message);
    let id = row.text(2).and_then(|id| MessageId::new(id).ok());
    let event_type = row.text(8).map(str::to_owned);
    let before = Record::with_type(from, Arc::clone(&message), id.clone(), event_type.clone());
    let is_derived = before.fingerprint == row.string(1);
    Record::with_type(to, message, id.filter(|_| is_derived), event_type)
}

fn update(
    dialect: &Dialect,
    row: &Row,
    to: &Scope,
    Record { fingerprint, .. }: &Record,
    new_source: NewSource,
) -> String {
    let id = row.count(0);
    let is_early = row.is_true(6);
    let was_early = row.is_true(7);
    // Under its message key, the dead letter of an early event would block the missing event.
    let key = row.bytes(4).filter(|_| !was_early);
    let key_id = key.map_or_else(|| fingerprint.clone(), |key| to.key_id(&key).to_string());
    let mut changes = vec![format!(
        "source = {}, fingerprint = {}, key_id = '{key_id}'",
        (dialect.text)(&to.source),
        (dialect.text)(fingerprint)
    )];
    changes.extend((new_source == NewSource::MayHaveDelivered).then(|| noted(dialect, "moved")));
    // An aggregate's name may depend on the source, so an instance has to find the gap again.
    changes.extend(is_early.then(|| {
        format!(
            "state = 'waiting', due_at = {}, gap_sequence = 0, gap_last_applied = NULL",
            dialect.clock.now
        )
    }));
    format!("UPDATE {{failures}} SET {} WHERE id = {id}", list(changes))
}
