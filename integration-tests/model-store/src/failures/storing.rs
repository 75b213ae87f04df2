//! [`FailureSession`].

use std::collections::BTreeMap;

use aftercommit_core::{FailureClass, StoreError};
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{
    Attempt, FailureSession, KeyId, Record, Scope, Transition, Trigger,
};
use async_trait::async_trait;
use time::format_description::well_known::Rfc3339;

use super::changed_keys::{ChangedKeys, NEWEST};
use super::{blocking_rows, envelope, keys, successors, table, triggers};
use crate::counters;
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::FailureRow;
use crate::session::{Call, ModelSession};

fn insert_waiting(db: &mut Engine, scope: &Scope, records: &[Record]) -> Executed {
    records.iter().try_for_each(|record| {
        let row = table::new_row(db, scope, record);
        table::insert(db, row).map(drop)
    })
}

pub(super) fn enqueue(db: &mut Engine, scope: &Scope, records: &[Record]) -> Executed {
    let partitions = BTreeMap::from_iter(records.iter().map(|record| (record.key_id, record.partition)));
    partitions.iter().try_for_each(|(key, partition)| keys::lock(db, scope, *key, *partition, None, None))?;
    insert_waiting(db, scope, records)?;
    partitions.into_keys().try_for_each(|key| {
        keys::reschedule(db, scope, true, key, |key| key.owner.is_none())?;
        successors::record_waiting(db, key)
    })
}

/// Locks the row that a message was loaded from, unless that is dead or deleted. Without one, it locks or creates the row of
/// the message's fingerprint, in any state.
fn row_to_store(
    db: &mut Engine,
    scope: &Scope,
    record: &Record,
    row: Option<i64>,
) -> Executed<Option<FailureRow>> {
    if let Some(id) = row {
        // An operator may have moved the row since its lease expired.
        return Ok(db
            .failures
            .lock_if(&id, FailureRow::is_waiting)?
            .filter(|row| row.source == scope.source));
    }
    match db.failures_by_fingerprint.get(&record.fingerprint) {
        Some(id) => db.failures.lock(id),
        None => Ok(Some(table::new_row(db, scope, record))),
    }
}

fn add_attempt(row: &mut FailureRow, Attempt { class, error, failures, .. }: &Attempt, is_provisional: bool) {
    (row.attempts, row.class, row.last_error) = (failures.count, Some(*class), Some(error.clone()));
    (row.first_failed_at, row.last_failed_at) = (Some(failures.first_at), Some(failures.last_at));
    let mut item = HistoryItem::default();
    (item.at, item.attempt) = (failures.last_at.format(&Rfc3339).ok(), Some(failures.count.into()));
    (item.class, item.error) = (Some(class.to_string()), Some(error.clone()));
    item.provisional = is_provisional;
    row.history.push(item);
}

#[async_trait]
impl FailureSession for ModelSession {
    async fn store(
        &mut self,
        scope: &Scope,
        record: &Record,
        row: Option<i64>,
        transition: &Transition,
    ) -> Result<(), StoreError> {
        const CALL: &str = "storing a failed message";
        let key = transition.gap.as_ref().map_or(record.key_id, |gap| scope.aggregate_key_id(&gap.aggregate));
        if let delay @ Some(_) = transition.delay {
            let (scope, partition, gap) = (scope.clone(), record.partition, transition.gap.clone());
            self.write(CALL, move |db| keys::lock(db, &scope, key, partition, delay, gap.as_ref())).await?;
        } else if let Some(id) = &record.message_id {
            let message = (scope.consumer.clone(), id.clone());
            self.write(CALL, move |db| counters::reset(db, &message)).await?;
        }
        let (scope, record, transition) = (scope.clone(), record.clone(), transition.clone());
        self.write(CALL, move |db| {
            let is_copy = row.is_none();
            let Some(mut row) = row_to_store(db, &scope, &record, row)? else { return Ok(()) };
            if is_copy && row.key_id != key {
                row.ordering_key.clone_from(&record.ordering_key);
                row.envelope = envelope::encode(&scope, &record).into();
            }
            row.message_id = record.message_id.clone().or(row.message_id);
            row.event_type = table::event_type(&record).or(row.event_type);
            (row.key_id, row.state) = (key, transition.state());
            row.due_at = db.after(transition.delay.unwrap_or_default());
            row.sequence = transition.gap.as_ref().map_or(0, |gap| gap.sequence);
            row.last_applied = transition.gap.as_ref().map(|gap| gap.last_applied);
            row.trigger = triggers::after(&transition);
            let is_provisional = triggers::is_provisional_with_key(&record, &transition);
            row.blocks_key = is_provisional && scope.blocks_keys;
            if let Some(attempt) = &transition.attempt {
                row.tracked
                    .extend((scope.blocks_keys && transition.gap.is_none()).then_some(row.history.len()));
                add_attempt(&mut row, attempt, transition.trigger == Some(Trigger::Traffic));
            } else if let Some(error) = &transition.error {
                (row.class, row.last_error) = (Some(FailureClass::Transient), Some(error.clone()));
                row.last_failed_at = Some(db.now());
                row.first_failed_at = row.first_failed_at.or(row.last_failed_at);
            }
            let id = row.id;
            table::put(db, row)?;
            if is_copy || transition.delay.is_some() {
                return Ok(());
            }
            if scope.blocks_keys {
                successors::record_waiting(db, key)?;
            } else if is_provisional {
                successors::record_all(db, id, key)?;
            }
            Ok(())
        })
        .await?;
        self.commit_durably(CALL).await
    }

    async fn contains(&mut self, row: i64) -> Result<bool, StoreError> {
        self.read("looking up a stored message", |db| db.failures.contains(&row)).await
    }

    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
        const CALL: &str = "looking up blocked keys";
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let blocked = |db: &Engine| {
            keys.iter()
                .copied()
                .filter(|key| keys::is_blocked(db, scope, *key) || successors::awaiting(db, *key).is_some())
                .collect()
        };
        let Some(mut changed) = ChangedKeys::lock(scope).await else { return self.read(CALL, blocked).await };
        let (mut found, newest): (Vec<KeyId>, _) =
            self.read(CALL, |db| (blocked(db), blocking_rows::list(db, scope, &NEWEST))).await?;
        changed.refresh(self, newest).await?;
        found.extend(keys.iter().filter(|key| changed.blocks(**key)));
        Ok(found)
    }

    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
        const CALL: &str = "storing messages of a blocked key";
        let Some(&Record { key_id, partition, .. }) = records.first() else { return Ok(true) };
        let is_blocked_elsewhere =
            ChangedKeys::lock(scope).await.is_some_and(|changed| changed.blocks(key_id));
        let find_unhandled = {
            let (scope, records) = (scope.clone(), records.to_vec());
            move |db: &mut Engine| {
                keys::lock(db, &scope, key_id, partition, None, None)?;
                let unhandled = records.iter().filter(|record| {
                    record.message_id.clone().is_none_or(|id| {
                        !db.has_record(&(scope.consumer.clone(), id), record.event_type.as_deref())
                    })
                });
                let unhandled = Vec::from_iter(unhandled.cloned());
                successors::record_arrived(db, key_id, &unhandled)?;
                Ok((is_blocked_elsewhere || keys::is_blocked(db, &scope, key_id)).then_some(unhandled))
            }
        };
        let Some(unhandled) = self.write(CALL, find_unhandled).await? else {
            return self.commit_plainly(CALL).await.map(|()| false);
        };
        let scope = scope.clone();
        self.write(CALL, move |db| insert_waiting(db, &scope, &unhandled)).await?;
        self.commit_durably(CALL).await.map(|()| true)
    }

    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        let (call, rows) =
            (Call::in_transaction("removing handled messages from the failure table"), rows.to_vec());
        self.call(call, move |db| db.expect_intact().and_then(|()| table::remove(db, &rows))).await
    }
}
