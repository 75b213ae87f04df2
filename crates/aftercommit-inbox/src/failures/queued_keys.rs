//! Where keys do not block, knows those whose messages are stored behind an older one, so that later messages do not overtake them.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::StoreError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{FailureStore, KeyId, Scope};

/// Bounds a query. Messages are stored behind only the few rows that wait for traffic, but a replay may have more keys.
const MAX_KEYS: usize = 1000;

/// A copy of the keys that have waiting rows, each with the time at which it was last known to have one.
#[derive(Default)]
pub(crate) struct QueuedKeys(Mutex<BTreeMap<KeyId, Instant>>);

impl QueuedKeys {
    /// Reads the keys from the rows, which an earlier run or another instance may have stored. Cancel safe.
    pub(super) async fn refresh(&self, store: &dyn FailureStore, scope: &Scope) -> Result<(), StoreError> {
        let began = Instant::now();
        let found = store.waiting_keys(scope, MAX_KEYS).await?;
        if found.len() < MAX_KEYS {
            self.0.lock().retain(|_, stored_at| *stored_at >= began);
        }
        self.add(found);
        Ok(())
    }

    pub(crate) fn add(&self, keys: impl IntoIterator<Item = KeyId>) {
        let now = Instant::now();
        self.0.lock().extend(keys.into_iter().map(|key| (key, now)));
    }

    /// Only the lane that has the keys may call it.
    pub(crate) fn remove<'a>(&self, keys: impl IntoIterator<Item = &'a KeyId>) {
        let mut queued = self.0.lock();
        for key in keys {
            queued.remove(key);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(crate) fn among(&self, keys: &BTreeSet<KeyId>) -> Vec<KeyId> {
        let queued = self.0.lock();
        keys.iter().copied().filter(|key| queued.contains_key(key)).collect()
    }
}
