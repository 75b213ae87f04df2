//! The failure table of a [`FaultyStore`](super::FaultyStore). Its writes are seams, and all calls are subject to outages.

use std::sync::Arc;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::failures::{
    Blockage, FailureStore, LeaseRequest, Leased, Pending, PendingReplay, Record, Scope, Totals, Trigger,
    Unfinished,
};
use async_trait::async_trait;

use super::outage::{Outage, unknown};
use crate::faults::script::{Script, Seam};

pub(super) struct FaultyFailures {
    pub(super) inner: Arc<dyn FailureStore>,
    pub(super) script: Script,
    pub(super) outage: Outage,
}

#[async_trait]
impl FailureStore for FaultyFailures {
    async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError> {
        self.outage.check()?;
        self.script.across(Seam::StoreWaiting, self.inner.enqueue(scope, records), unknown).await
    }

    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError> {
        self.outage.check()?;
        self.inner.pending(scope).await
    }

    async fn wake_early(&self, scope: &Scope) -> Result<bool, StoreError> {
        self.outage.check()?;
        self.inner.wake_early(scope).await
    }

    async fn lease(&self, scope: &Scope, request: &LeaseRequest) -> Result<Leased, StoreError> {
        self.outage.check()?;
        self.script.across(Seam::LeaseRows, self.inner.lease(scope, request), unknown).await
    }

    async fn totals(&self, consumer: &ConsumerName) -> Result<Totals, StoreError> {
        self.outage.check()?;
        self.inner.totals(consumer).await
    }

    async fn blockage(&self, scope: &Scope) -> Result<Option<Blockage>, StoreError> {
        self.outage.check()?;
        self.inner.blockage(scope).await
    }

    async fn unfinished(&self, scope: &Scope, limit: usize) -> Result<Vec<Unfinished>, StoreError> {
        self.outage.check()?;
        self.inner.unfinished(scope, limit).await
    }

    async fn triggers(&self, scope: &Scope) -> Result<Vec<Trigger>, StoreError> {
        self.outage.check()?;
        self.inner.triggers(scope).await
    }

    async fn pending_replays(
        &self,
        scope: &Scope,
        triggers: &[Trigger],
        from: i64,
        limit: usize,
    ) -> Result<Vec<PendingReplay>, StoreError> {
        self.outage.check()?;
        self.inner.pending_replays(scope, triggers, from, limit).await
    }

    async fn replay(
        &self,
        scope: &Scope,
        rows: &[PendingReplay],
        request: &LeaseRequest,
    ) -> Result<Leased, StoreError> {
        self.outage.check()?;
        self.inner.replay(scope, rows, request).await
    }

    async fn remove_triggers(&self, rows: &[i64]) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.remove_triggers(rows).await
    }

    async fn keep_changed_keys(&self, scope: &Scope, rows: &[PendingReplay]) -> Result<Vec<i64>, StoreError> {
        self.outage.check()?;
        self.inner.keep_changed_keys(scope, rows).await
    }
}
