//! Retries and dead letters, and the leases of their keys.

mod admin;
mod auto_replays;
mod blocking_rows;
mod changes;
mod keys;
mod leasing;
mod storing;
mod successors;
pub(crate) mod table;

// These have no SQL, so the model runs the product's code. A dependency on that crate would need them to be public.
#[path = "../../../crates/aftercommit-sql/src/failures/changed_keys.rs"]
mod changed_keys;
#[path = "../../../crates/aftercommit-sql/src/failures/envelope.rs"]
mod envelope;
#[path = "../../../crates/aftercommit-sql/src/failures/selection.rs"]
mod selection;
#[path = "../../../crates/aftercommit-sql/src/failures/triggers.rs"]
mod triggers;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::failures::{
    AutoReplayStore, FailureStore, LeaseRequest, Leased, Pending, Record, Scope, State, Totals,
};
use async_trait::async_trait;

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
    async fn check(&self) -> Result<(), StoreError> {
        self.0.check_tables().await
    }

    async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError> {
        let (scope, records) = (scope.clone(), records.to_vec());
        self.0.change_durably("storing messages", move |db| storing::enqueue(db, &scope, &records)).await
    }

    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError> {
        self.0.read("polling stored messages", |db| pending(db, scope)).await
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

    fn auto_replays(&self) -> Option<&dyn AutoReplayStore> {
        Some(self)
    }
}
