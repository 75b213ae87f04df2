//! Retries and dead letters, and the leases of their keys.

mod admin;
mod auto_replays;
mod blockage;
mod blocking_rows;
mod changes;
pub(crate) mod keys;
mod leasing;
mod moving;
mod storing;
mod successors;
pub(crate) mod table;

// These have no SQL, so the model runs the product's code. A dependency on that crate would need them to be public.
#[path = "../../../crates/aftercommit-sql/src/failures/changed_keys.rs"]
#[allow(dead_code, reason = "the model has no query to skip")]
mod changed_keys;
#[path = "../../../crates/aftercommit-sql/src/failures/envelope.rs"]
#[allow(dead_code, reason = "the model searches decoded messages")]
mod envelope;
#[path = "../../../crates/aftercommit-sql/src/failures/selection.rs"]
mod selection;
#[path = "../../../crates/aftercommit-sql/src/failures/triggers.rs"]
mod triggers;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{
    Blockage, FailureStore, KeyId, LeaseRequest, Leased, Pending, PendingReplay, Record, Scope, Totals,
    Trigger, Unfinished,
};
use async_trait::async_trait;

pub(crate) use self::blockage::blockages;
use crate::engine::Engine;
use crate::store::Tables;

fn pending(db: &Engine, scope: &Scope) -> Pending {
    let mut pending = Pending::default();
    let keys = db.keys.iter().filter(|(_, key)| key.is_in(scope));
    let keys = keys.inspect(|(_, key)| pending.has_early |= key.aggregate.is_some());
    pending.next_due = keys.map(|(_, key)| key.due_at).min().map(|due_at| db.until(due_at));
    pending
}

fn totals(db: &Engine, consumer: &ConsumerName) -> Totals {
    let mut totals = Totals::default();
    totals.rows = State::ALL.iter().map(|state| (*state, 0)).collect();
    for (_, row) in db.failures.iter().filter(|(_, row)| row.consumer == *consumer) {
        totals.rows.iter_mut().for_each(|(state, count)| *count += u64::from(*state == row.state));
    }
    totals.rows.retain(|(_, count)| *count > 0);
    totals.overdue = keys::overdue(db, |key| key.consumer == *consumer);
    totals
}

#[async_trait]
impl FailureStore for Tables {
    async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError> {
        let (scope, records) = (scope.clone(), records.to_vec());
        self.0.change_durably("storing messages", move |db| storing::enqueue(db, &scope, &records)).await
    }

    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError> {
        self.0.read("polling stored messages", |db| pending(db, scope)).await
    }

    /// The model has no locks, as behind a pooler, so every lease has to expire.
    async fn release_abandoned(&self, _: &Scope, _: std::time::Duration) -> Result<bool, StoreError> {
        Ok(false)
    }

    async fn wake_early(&self, scope: &Scope) -> Result<bool, StoreError> {
        const CALL: &str = "scheduling early events";
        let find = |db: &Engine| {
            db.keys.keys_where(|_, key| {
                key.is_in(scope)
                    && key.owner.is_none()
                    && key.due_at > db.now()
                    && keys::closed_gap(db, key).is_some()
            })
        };
        let ready = self.0.read(CALL, find).await?;
        if ready.is_empty() {
            return Ok(false);
        }
        let wake = move |db: &mut Engine| {
            let now = db.now();
            for id in &ready {
                if db.keys.get(id).is_some_and(|key| key.owner.is_none()) && db.keys.try_lock(id) {
                    db.keys.update(id, |key| key.due_at = now)?;
                }
            }
            Ok(true)
        };
        self.0.change(CALL, wake).await
    }

    async fn lease(&self, scope: &Scope, request: &LeaseRequest) -> Result<Leased, StoreError> {
        leasing::lease(&mut self.0.session().await?, scope, request).await
    }

    async fn totals(&self, consumer: &ConsumerName) -> Result<Totals, StoreError> {
        self.0.read("counting stored messages", |db| totals(db, consumer)).await
    }

    async fn blockage(&self, scope: &Scope) -> Result<Option<Blockage>, StoreError> {
        let all = self.0.read("counting blocked messages", blockages).await?;
        Ok(all.into_iter().find(|it| it.consumer == scope.consumer.as_str() && it.source == scope.source))
    }

    async fn unfinished(&self, scope: &Scope, limit: usize) -> Result<Vec<Unfinished>, StoreError> {
        auto_replays::unfinished(&self.0, scope, limit).await
    }

    async fn waiting_keys(&self, scope: &Scope, limit: usize) -> Result<Vec<KeyId>, StoreError> {
        auto_replays::waiting_keys(&self.0, scope, limit).await
    }

    async fn triggers(&self, scope: &Scope) -> Result<Vec<Trigger>, StoreError> {
        auto_replays::triggers(&self.0, scope).await
    }

    async fn pending_replays(
        &self,
        scope: &Scope,
        triggers: &[Trigger],
        from: i64,
        limit: usize,
    ) -> Result<Vec<PendingReplay>, StoreError> {
        auto_replays::pending_replays(&self.0, scope, triggers, from, limit).await
    }

    async fn replay(
        &self,
        scope: &Scope,
        rows: &[PendingReplay],
        request: &LeaseRequest,
    ) -> Result<Leased, StoreError> {
        auto_replays::replay(&self.0, scope, rows, request).await
    }

    async fn toggle_set_aside(&self, rows: &[PendingReplay]) -> Result<(), StoreError> {
        auto_replays::toggle_set_aside(&self.0, rows).await
    }

    async fn remove_triggers(&self, rows: &[i64]) -> Result<(), StoreError> {
        auto_replays::remove_triggers(&self.0, rows).await
    }

    async fn keep_changed_keys(&self, scope: &Scope, rows: &[PendingReplay]) -> Result<Vec<i64>, StoreError> {
        auto_replays::keep_changed_keys(&self.0, scope, rows).await
    }
}
