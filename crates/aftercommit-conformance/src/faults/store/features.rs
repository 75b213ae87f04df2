//! Leases and retention of a [`FaultyStore`]. They are subject to its outages.

use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, Lookup, LookupRequest, NotHeld, PastCall};
use aftercommit_inbox::driver::retention::{ProgressReport, Prune, Recorded, SourceProgress};
use aftercommit_inbox::driver::{LeaseStore, RetentionStore};
use async_trait::async_trait;

use super::FaultyStore;
use crate::forward::forward;

impl<S> FaultyStore<S> {
    fn available(&self) -> Result<&S, StoreError> {
        self.outage.check()?;
        Ok(&self.inner)
    }
}

#[async_trait]
impl<S: LeaseStore> LeaseStore for FaultyStore<S> {
    async fn acquire_leases(
        &self,
        session: &mut Self::Session,
        keys: &[&LeaseKey],
        duration: Duration,
    ) -> Result<Vec<Acquisition>, StoreError> {
        self.available()?.acquire_leases(&mut session.inner, keys, duration).await
    }

    async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
        self.available()?.renew_lease(key, duration).await
    }

    async fn release_lease(
        &self,
        session: &mut Self::Session,
        key: &LeaseKey,
        after: Duration,
    ) -> Result<bool, StoreError> {
        self.available()?.release_lease(&mut session.inner, key, after).await
    }

    async fn mark_prepared(
        &self,
        db: &mut S::Connection,
        key: &LeaseKey,
    ) -> Result<Result<bool, NotHeld>, StoreError> {
        self.inner.mark_prepared(db, key).await
    }

    async fn complete_lease(
        &self,
        db: &mut S::Connection,
        key: &LeaseKey,
    ) -> Result<Result<(), NotHeld>, StoreError> {
        self.inner.complete_lease(db, key).await
    }

    async fn complete_leases(&self, db: &mut S::Connection, keys: &[&LeaseKey]) -> Result<bool, StoreError> {
        self.inner.complete_leases(db, keys).await
    }

    async fn look_up(
        &self,
        session: &mut Self::Session,
        request: &LookupRequest<'_>,
    ) -> Result<Lookup, StoreError> {
        self.available()?.look_up(&mut session.inner, request).await
    }

    async fn record_call(
        &self,
        session: &mut Self::Session,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        call: &PastCall,
    ) -> Result<(), StoreError> {
        self.available()?.record_call(&mut session.inner, consumer, ids, call).await
    }
}

forward! {
    [impl<S: RetentionStore> RetentionStore for FaultyStore<S>] {}

    to self.available()?;
    async fn record_progress(&self, report: &ProgressReport) -> Result<Recorded, StoreError>;
    async fn progress(&self, consumer: &ConsumerName) -> Result<Vec<SourceProgress>, StoreError>;
    async fn forget_progress(
        &self,
        consumer: &ConsumerName,
        broker: &str,
        source: &str,
    ) -> Result<(), StoreError>;
    async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError>;
    async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError>;
}
