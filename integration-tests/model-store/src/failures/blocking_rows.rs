//! The queries of [`changed_keys`](super::changed_keys).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::failures::{KeyId, Scope};
use async_trait::async_trait;

use super::changed_keys::{BlockingRows, Listed, Loaded, Page, blocking_states};
use super::{envelope, table};
use crate::engine::Engine;
use crate::rows::FailureRow;
use crate::session::ModelSession;

const CALL: &str = "checking the keys of stored messages";

fn blocks(scope: &Scope, row: &FailureRow) -> bool {
    row.consumer == scope.consumer && (blocking_states(scope).contains(&row.state) || row.blocks_key)
}

pub(super) fn list(db: &Engine, scope: &Scope, page: &Page) -> Vec<Listed> {
    let mut rows = Vec::from_iter(db.failures.range(page.ids.clone()).filter(|(_, row)| blocks(scope, row)));
    rows.sort_unstable_by_key(|(id, _)| **id);
    let own = scope.key_rule.as_ref().map(|rule| rule.id());
    let listed = |(id, row): (&i64, &FailureRow)| {
        let rule = envelope::rule_and_partition(&row.envelope).map(|(rule, _)| rule);
        (*id, (row.source == scope.source && rule != own).then_some(row.size))
    };
    rows.into_iter().rev().take(page.limit).map(listed).collect()
}

#[async_trait]
impl BlockingRows for ModelSession {
    async fn list(&mut self, scope: &Scope, page: &Page) -> Result<Vec<Listed>, StoreError> {
        self.read(CALL, |db| list(db, scope, page)).await
    }

    async fn load(&mut self, ids: &[i64], with_bodies: bool) -> Result<Vec<Loaded>, StoreError> {
        let load = |db: &Engine, id: i64| {
            db.failures.get(&id).map(|row| Loaded {
                id,
                key_id: row.key_id,
                ordering_key: row.ordering_key.clone(),
                envelope: row.envelope.to_string(),
                body: row.body.clone().filter(|_| with_bodies),
                partition: db.keys.get(&row.key_id).map(|key| key.partition),
            })
        };
        self.read(CALL, |db| ids.iter().filter_map(|id| load(db, *id)).collect()).await
    }

    async fn first_ids(
        &mut self,
        scope: &Scope,
        keys: &BTreeSet<KeyId>,
    ) -> Result<BTreeMap<KeyId, i64>, StoreError> {
        let first = |db: &Engine, key: KeyId| {
            table::rows_of(db, key).filter(|row| blocks(scope, row)).map(|row| (key, row.id)).min()
        };
        self.read(CALL, |db| keys.iter().filter_map(|key| first(db, *key)).collect()).await
    }

    async fn postpone(&mut self, owner: &str, keys: BTreeMap<KeyId, Duration>) -> Result<(), StoreError> {
        let owner = Some(owner.to_owned());
        self.change(CALL, move |db| {
            for (id, delay) in &keys {
                let due_at = db.after(*delay);
                db.keys.update_if(
                    id,
                    |key| key.owner == owner,
                    |key| (key.owner, key.due_at) = (None, due_at),
                )?;
            }
            Ok(())
        })
        .await
    }
}
