use std::sync::Arc;

use super::blocked_keys::BlockedKeys;
use super::record::Scope;
use super::schedule::Schedule;
use super::store::FailureStore;

/// The state that one subscription's lanes and poller share.
pub(crate) struct Storage {
    pub(crate) store: Arc<dyn FailureStore>,
    pub(crate) scope: Scope,
    pub(crate) schedule: Schedule,
    pub(super) blocked_keys: BlockedKeys,
}

impl Storage {
    pub(crate) fn new(store: Arc<dyn FailureStore>, scope: Scope) -> Arc<Self> {
        Arc::new(Self { store, scope, schedule: Schedule::default(), blocked_keys: Default::default() })
    }
}
