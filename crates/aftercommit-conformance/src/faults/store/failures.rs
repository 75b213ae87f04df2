//! The failure table of a [`FaultyStore`](super::FaultyStore). Its writes are seams, and all calls are subject to outages.

use std::sync::Arc;

use aftercommit_core::ConsumerName;
use aftercommit_inbox::failures::{
    FailureSession, FailureStore, KeyId, LeaseRequest, Leased, Pending, Record, Scope, Totals, Transition,
};
use aftercommit_inbox::{Fault, Session, StoreError};
use async_trait::async_trait;

use super::{FaultySession, Outage, unavailable, unknown};
use crate::faults::{Script, Seam};

pub(super) struct FaultyFailures {
    pub(super) inner: Arc<dyn FailureStore>,
    pub(super) script: Script,
    pub(super) outage: Outage,
}

#[async_trait]
impl FailureStore for FaultyFailures {
    async fn check(&self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.check().await
    }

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
}

fn available<'a>(
    session: &'a mut impl Session,
    outage: &Outage,
) -> Result<&'a mut dyn FailureSession, StoreError> {
    outage.check()?;
    session
        .failures()
        .ok_or_else(|| StoreError::new(Fault::Schema, "the wrapped session has no failure table"))
}

#[async_trait]
impl<T: Session> FailureSession for FaultySession<T> {
    async fn store(
        &mut self,
        scope: &Scope,
        record: &Record,
        row: Option<i64>,
        transition: &Transition,
    ) -> Result<(), StoreError> {
        let call = available(&mut self.inner, &self.outage)?.store(scope, record, row, transition);
        self.script.about(&record.message).across(Seam::StoreFailure, call, unknown).await
    }

    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
        available(&mut self.inner, &self.outage)?.blocked(scope, keys).await
    }

    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
        let call = available(&mut self.inner, &self.outage)?.append(scope, records);
        self.script.across(Seam::StoreWaiting, call, unknown).await
    }

    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        let call = available(&mut self.inner, &self.outage)?.remove(rows);
        self.script.across(Seam::RemoveRows, call, unavailable).await
    }
}
