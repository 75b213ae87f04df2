//! Pruning.

use std::collections::BTreeSet;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::RetentionStore;
use aftercommit_inbox::driver::retention::{ProgressReport, Prune, Recorded, SourceProgress};
use async_trait::async_trait;

use crate::engine::Engine;
use crate::error::Executed;
use crate::progress;
use crate::rows::{MessageKey, RetentionRow};
use crate::store::ModelStore;

/// The maximum number of rows that one transaction deletes.
const BATCH: usize = 1000;

fn expired_records(db: &Engine, prune: &Prune) -> Vec<MessageKey> {
    let waiting = db.failures.iter().filter(|(_, row)| row.is_waiting());
    let needed = BTreeSet::from_iter(waiting.filter_map(|(_, row)| row.message_key()));
    db.records.keys_where(|key, row| {
        row.processed_at < prune.before && key.0 == prune.consumer && !needed.contains(key)
    })
}

fn delete_records(db: &mut Engine, prune: &Prune, expired: &[MessageKey]) -> Executed<usize> {
    let (mut count, mut newest) = (0, None);
    for key in expired.iter().take(BATCH) {
        let Some(row) = db.records.delete_if(key, |row| row.processed_at < prune.before)? else { continue };
        let at = row.processed_at;
        (count, newest) = (count + 1, newest.max(Some(at)));
        db.leases.delete(key)?;
        if prune.archive {
            db.archive.insert(&(key.clone(), at), ())?;
        }
    }
    if count > 0 {
        let mark = |row: &mut RetentionRow| row.pruned_through = row.pruned_through.max(newest);
        db.retention.upsert(&prune.consumer, RetentionRow::default(), mark)?;
    }
    Ok(count)
}

fn prune_attempts(db: &mut Engine, prune: &Prune) -> Executed<u64> {
    let mut stale = db.attempts.keys_where(|(consumer, _), row| {
        *consumer == prune.consumer && row.last_failed_at.is_none_or(|at| at < prune.before)
    });
    if !prune.dry_run {
        stale = stale.into_iter().filter(|key| db.attempts.try_lock(key)).take(BATCH).collect();
        stale.iter().try_for_each(|key| db.attempts.delete(key))?;
    }
    Ok(stale.len() as u64)
}

#[async_trait]
impl RetentionStore for ModelStore {
    async fn record_progress(&self, report: &ProgressReport) -> Result<Recorded, StoreError> {
        let report = report.clone();
        self.autocommit("recording the source's progress", move |db| progress::record(db, &report)).await
    }

    async fn progress(&self, consumer: &ConsumerName) -> Result<Vec<SourceProgress>, StoreError> {
        self.read("reading the sources' progress", |db| progress::sources(db, consumer)).await
    }

    async fn forget_progress(
        &self,
        consumer: &ConsumerName,
        broker: &str,
        source: &str,
    ) -> Result<(), StoreError> {
        let consumer = consumer.clone();
        let [broker, source] = [broker, source].map(str::to_owned);
        self.change_durably("forgetting a source", move |db| {
            progress::forget(db, &consumer, &broker, &source)
        })
        .await
    }

    async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError> {
        let (is_dry_run, prune, mut snapshot) = (prune.dry_run, prune.clone(), None);
        let statement = move |db: &mut Engine| {
            // The DELETE does not see a message that is stored while it waits.
            let expired = snapshot.get_or_insert_with(|| expired_records(db, &prune));
            if is_dry_run { Ok(expired.len()) } else { delete_records(db, &prune, expired) }
        };
        let count = self.change("pruning inbox records", statement).await?;
        *cursor = (count == BATCH && !is_dry_run).then(String::new);
        Ok(count as u64)
    }

    async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError> {
        let prune = prune.clone();
        self.change("pruning attempt counters", move |db| prune_attempts(db, &prune)).await
    }
}
