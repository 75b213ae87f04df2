//! Finds the blocked keys with one query for everything received, instead of one for each message.
//!
//! A row commits before its message is acknowledged. So when a source that keeps key order delivers a message, each earlier one of
//! its key is handled, stored, or ahead of it in this process. A query that begins after the delivery finds the stored ones, and lanes
//! record here what they store later.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::driver::DeliveryId;
use aftercommit_core::{Delivery, StoreError};
use tokio::sync::Mutex;

use super::{FailureSession, Scope};
use crate::dispatch::Dispatch;
use crate::scheduler::key_of;

#[derive(Default)]
pub(crate) struct BlockedKeys(Mutex<Snapshot>);

#[derive(Default)]
struct Snapshot {
    /// The newest delivery from before the query.
    through: Option<DeliveryId>,
    is_blocked: HashMap<Arc<[u8]>, bool>,
}

impl Snapshot {
    /// Returns `None` if it does not cover all of the deliveries.
    fn find(&self, deliveries: &[&Delivery]) -> Option<Vec<Arc<[u8]>>> {
        let mut blocked = Vec::new();
        for delivery in deliveries {
            let key = key_of(delivery).filter(|_| Some(delivery.id()) <= self.through)?;
            if let (key, true) = self.is_blocked.get_key_value(key)?
                && !blocked.contains(key)
            {
                blocked.push(Arc::clone(key));
            }
        }
        Some(blocked)
    }
}

impl BlockedKeys {
    /// Returns the deliveries' keys that may be blocked, or `None` if that needs a [`query`](Self::query).
    pub(crate) async fn cached(&self, deliveries: &[&Delivery]) -> Option<Vec<Arc<[u8]>>> {
        self.0.lock().await.find(deliveries)
    }

    pub(crate) async fn query(
        &self,
        session: &mut dyn FailureSession,
        scope: &Scope,
        dispatch: &Dispatch,
        deliveries: &[&Delivery],
    ) -> Result<Vec<Arc<[u8]>>, StoreError> {
        // Held during the query, so that its result cannot overwrite a later `set`.
        let mut snapshot = self.0.lock().await;
        if let Some(blocked) = snapshot.find(deliveries) {
            return Ok(blocked);
        }
        let (through, mut keys) = dispatch.lock().keys();
        let own = Vec::from_iter(deliveries.iter().filter_map(|delivery| key_of(delivery).map(Arc::from)));
        keys.extend(own.iter().cloned());
        keys.sort_unstable();
        keys.dedup();
        let ids = Vec::from_iter(keys.iter().map(|key| scope.key_id(key)));
        let mut blocked = session.blocked(scope, &ids).await?;
        blocked.sort_unstable();
        let is_blocked =
            keys.into_iter().zip(ids.iter().map(|id| blocked.binary_search(id).is_ok())).collect();
        *snapshot = Snapshot { through, is_blocked };
        Ok(snapshot.find(deliveries).unwrap_or(own))
    }

    /// Records what the lane that has the key has just committed or found.
    pub(crate) async fn set(&self, key: &[u8], is_blocked: bool) {
        if let Some(known) = self.0.lock().await.is_blocked.get_mut(key) {
            *known = is_blocked;
        }
    }
}
