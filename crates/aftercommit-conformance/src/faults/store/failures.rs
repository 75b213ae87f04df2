//! The failure table of a [`FaultyStore`](super::FaultyStore). Its writes are seams, and all calls are subject to outages.

use std::sync::Arc;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::failures::{
    Blockage, FailureStore, KeyId, LeaseRequest, Leased, Pending, PendingReplay, Record, Scope, Totals,
    Trigger, Unfinished,
};

use super::outage::{Outage, unknown};
use crate::faults::script::{Script, Seam};
use crate::forward::forward;

pub(super) struct FaultyFailures {
    pub(super) inner: Arc<dyn FailureStore>,
    pub(super) script: Script,
    pub(super) outage: Outage,
}

impl FaultyFailures {
    fn available(&self) -> Result<&dyn FailureStore, StoreError> {
        self.outage.check()?;
        Ok(&*self.inner)
    }
}

forward! {
    [impl FailureStore for FaultyFailures] {
        async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError> {
            self.outage.check()?;
            self.script.across(Seam::StoreWaiting, self.inner.enqueue(scope, records), unknown).await
        }

        async fn lease(&self, scope: &Scope, request: &LeaseRequest) -> Result<Leased, StoreError> {
            self.outage.check()?;
            self.script.across(Seam::LeaseRows, self.inner.lease(scope, request), unknown).await
        }
    }

    to self.available()?;
    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError>;
    async fn wake_early(&self, scope: &Scope) -> Result<bool, StoreError>;
    async fn release_abandoned(&self, scope: &Scope, max_lease: std::time::Duration) -> Result<bool, StoreError>;
    async fn totals(&self, consumer: &ConsumerName) -> Result<Totals, StoreError>;
    async fn blockage(&self, scope: &Scope) -> Result<Option<Blockage>, StoreError>;
    async fn unfinished(&self, scope: &Scope, limit: usize) -> Result<Vec<Unfinished>, StoreError>;
    async fn waiting_keys(&self, scope: &Scope, limit: usize) -> Result<Vec<KeyId>, StoreError>;
    async fn triggers(&self, scope: &Scope) -> Result<Vec<Trigger>, StoreError>;
    async fn pending_replays(
        &self,
        scope: &Scope,
        triggers: &[Trigger],
        from: i64,
        limit: usize,
    ) -> Result<Vec<PendingReplay>, StoreError>;
    async fn replay(
        &self,
        scope: &Scope,
        rows: &[PendingReplay],
        request: &LeaseRequest,
    ) -> Result<Leased, StoreError>;
    async fn toggle_set_aside(&self, rows: &[PendingReplay]) -> Result<(), StoreError>;
    async fn remove_triggers(&self, rows: &[i64]) -> Result<(), StoreError>;
    async fn keep_changed_keys(&self, scope: &Scope, rows: &[PendingReplay]) -> Result<Vec<i64>, StoreError>;
}
