//! Retries and dead letters in `inbox_failures`, and the leases of their keys in `inbox_failure_keys`.
//!
//! Every row that is not dead has a key row. A transaction that adds such a row first locks the key row, and a key row is deleted or
//! rescheduled only under that lock, so no row is left without one. Writers only make a key due earlier; the instance that leases it
//! knows the retry policy, and sets the exact time.

pub(crate) mod admin;
mod auto_replays;
pub(crate) mod blockage;
mod blocking_rows;
mod changed_keys;
mod envelope;
mod keys;
mod leasing;
mod selection;
pub(crate) mod storing;
mod successors;
mod takeover;
mod triggers;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{
    Blockage, FailureStore, KeyId, LeaseRequest, Leased, Pending, PendingReplay, Record, Scope, Totals,
    Trigger, Unfinished,
};
use async_trait::async_trait;
use parking_lot::Mutex;

use self::keys::{LAST_APPLIED, due_from, has_key, in_scope, key_ids};
use self::leasing::LeaseHint;
use crate::executor::{Database, Dialect, Durability, Row};
use crate::liveness::Liveness;
use crate::sharing::queries;

/// The failure tables of a store.
pub(crate) struct FailureTables {
    db: Box<dyn Database>,
    /// By consumer and source.
    hints: Mutex<HashMap<(ConsumerName, String), Arc<LeaseHint>>>,
    liveness: Liveness,
}

impl FailureTables {
    pub(crate) fn new(db: Box<dyn Database>) -> Self {
        Self { db, hints: Mutex::default(), liveness: Liveness::default() }
    }

    fn hint(&self, scope: &Scope) -> Arc<LeaseHint> {
        let mut hints = self.hints.lock();
        Arc::clone(hints.entry((scope.consumer.clone(), scope.source.clone())).or_default())
    }
}

#[async_trait]
impl FailureStore for FailureTables {
    async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError> {
        storing::enqueue(&mut *self.db.executor().await?, scope, records).await
    }

    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError> {
        const CALL: &str = "polling stored messages";
        let dialect = self.db.dialect();
        let keys = format!("FROM {{failure_keys}} WHERE {}", in_scope(dialect, scope));
        let until_due = dialect.clock.micros_between(dialect.clock.now, "due_at");
        let sql = |from| {
            format!(
                "SELECT (SELECT {until_due} {keys} {} ORDER BY due_at LIMIT 1) AS next_due, \
             EXISTS (SELECT 1 {keys} AND aggregate_id IS NOT NULL) AS has_early",
                due_from(dialect, from)
            )
        };
        let hint = self.hint(scope);
        if let Some(from) = hint.due.cursor() {
            let pending = pending(&self.db.select(CALL, &sql(Some(from))).await?);
            // No earlier key could change this answer.
            if pending.next_due == Some(Duration::ZERO) {
                return Ok(pending);
            }
            hint.due.reset();
        }
        let has_no_keys = |rows: &[Row]| rows.iter().all(|row| row.int(0).is_none());
        let probe = format!("SELECT 1 AS found {keys} ORDER BY due_at LIMIT 1");
        Ok(pending(&queries::poll(&*self.db, CALL, sql(None), &probe, has_no_keys).await?))
    }

    async fn wake_early(&self, scope: &Scope) -> Result<bool, StoreError> {
        const CALL: &str = "scheduling early events";
        let dialect @ Dialect { clock, for_update_skip_locked, .. } = self.db.dialect();
        let now = clock.now;
        let in_scope = in_scope(dialect, scope);
        let by_key = dialect.using("PRIMARY");
        let ready = format!(
            "SELECT key_id FROM {{failure_keys}} AS k WHERE {in_scope} AND aggregate_id IS NOT NULL AND owner IS NULL \
             AND due_at > {now} AND next_sequence - 1 <= {LAST_APPLIED} LIMIT 10000"
        );
        let ready = key_ids(&self.db.select(CALL, &ready).await?);
        if ready.is_empty() {
            return Ok(false);
        }
        let free = format!(
            "SELECT key_id FROM {{failure_keys}} {by_key} WHERE {} AND owner IS NULL {for_update_skip_locked}",
            has_key(&ready)
        );
        let mut db = self.db.executor().await?;
        let free = has_key(&key_ids(&db.write(CALL, &free, &[]).await?));
        db.write(CALL, &format!("UPDATE {{failure_keys}} {by_key} SET due_at = {now} WHERE {free}"), &[])
            .await?;
        db.commit(CALL, Durability::Unsynced).await.map(|()| true)
    }

    async fn lease(&self, scope: &Scope, request: &LeaseRequest) -> Result<Leased, StoreError> {
        let request = takeover::with_lock(&*self.db, &self.liveness, request).await;
        leasing::lease(&mut *self.db.executor().await?, scope, &request, &self.hint(scope)).await
    }

    async fn release_abandoned(&self, scope: &Scope, max_lease: Duration) -> Result<bool, StoreError> {
        takeover::release_abandoned(&*self.db, &self.liveness, scope, max_lease).await
    }

    async fn totals(&self, consumer: &ConsumerName) -> Result<Totals, StoreError> {
        let Dialect { clock, text, .. } = self.db.dialect();
        let probe = blocking_rows::any_row(self.db.dialect(), consumer);
        let consumer = text(consumer.as_str());
        let overdue = clock.micros_between("min(due_at)", clock.now);
        let sql = format!(
            "SELECT state, count(*) FROM {{failures}} WHERE consumer_name = {consumer} GROUP BY state \
             UNION ALL SELECT NULL, {overdue} FROM {{failure_keys}} WHERE consumer_name = {consumer}"
        );
        let has_no_counts = |rows: &[Row]| rows.iter().all(|row| row.int(1).is_none());
        let rows = queries::poll(&*self.db, "counting stored messages", sql, &probe, has_no_counts).await?;
        let count =
            |name: &str| rows.iter().find(|row| row.text(0) == Some(name)).map_or(0, |row| row.count(1));
        let mut totals = Totals::default();
        for state in State::ALL {
            let messages = count(state.as_str());
            totals.rows.extend((messages > 0).then_some((*state, messages)));
        }
        let overdue = rows.iter().find(|row| row.text(0).is_none()).and_then(|row| row.int(1));
        totals.overdue = duration(overdue.unwrap_or(0));
        Ok(totals)
    }

    async fn blockage(&self, scope: &Scope) -> Result<Option<Blockage>, StoreError> {
        let sql = blockage::query(self.db.dialect(), &in_scope(self.db.dialect(), scope));
        Ok(self.db.select("counting blocked messages", &sql).await?.first().map(blockage::decode))
    }

    async fn unfinished(&self, scope: &Scope, limit: usize) -> Result<Vec<Unfinished>, StoreError> {
        auto_replays::unfinished(&*self.db, scope, limit).await
    }

    async fn waiting_keys(&self, scope: &Scope, limit: usize) -> Result<Vec<KeyId>, StoreError> {
        let dialect = self.db.dialect();
        let sql = format!(
            "SELECT DISTINCT key_id FROM {{failures}} {} WHERE {} AND state = 'waiting' LIMIT {limit}",
            dialect.using("by_consumer"),
            in_scope(dialect, scope)
        );
        Ok(key_ids(&self.db.select("listing the keys of waiting messages", &sql).await?))
    }

    async fn triggers(&self, scope: &Scope) -> Result<Vec<Trigger>, StoreError> {
        auto_replays::triggers(&*self.db, scope).await
    }

    async fn pending_replays(
        &self,
        scope: &Scope,
        triggers: &[Trigger],
        from: i64,
        limit: usize,
    ) -> Result<Vec<PendingReplay>, StoreError> {
        auto_replays::pending(&*self.db, scope, triggers, from, limit).await
    }

    async fn replay(
        &self,
        scope: &Scope,
        rows: &[PendingReplay],
        request: &LeaseRequest,
    ) -> Result<Leased, StoreError> {
        let request = &takeover::with_lock(&*self.db, &self.liveness, request).await;
        auto_replays::replay(&*self.db, scope, rows, request).await
    }

    async fn toggle_set_aside(&self, rows: &[PendingReplay]) -> Result<(), StoreError> {
        auto_replays::toggle_set_aside(&*self.db, rows).await
    }

    async fn remove_triggers(&self, rows: &[i64]) -> Result<(), StoreError> {
        auto_replays::remove_triggers(&*self.db, rows).await
    }

    async fn keep_changed_keys(&self, scope: &Scope, rows: &[PendingReplay]) -> Result<Vec<i64>, StoreError> {
        auto_replays::keep_changed_keys(&*self.db, scope, rows).await
    }
}

fn pending(rows: &[Row]) -> Pending {
    let mut pending = Pending::default();
    if let Some(row) = rows.first() {
        pending.next_due = row.int(0).map(duration);
        pending.has_early = row.is_true(1);
    }
    pending
}

fn duration(micros: i64) -> Duration {
    Duration::from_micros(micros.try_into().unwrap_or(0))
}
