//! Fault injection for the sessions of an inbox store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::failures::{FailureSession, KeyId, Record, Scope, Transition};
use aftercommit_inbox::driver::store::{Counters, InboxRecord, NextClaim};
use aftercommit_inbox::driver::{Failures, Session};
use async_trait::async_trait;

use super::outage::{Outage, unavailable, unknown};
use crate::faults::script::{Script, Seam};
use crate::forward::forward;

/// Counts the handler starts that a store was asked to record. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Starts(Arc<AtomicU64>);

impl Starts {
    /// The current count.
    #[must_use]
    pub fn counted(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// A session of a [`FaultyStore`](super::FaultyStore).
#[derive(Debug)]
pub struct FaultySession<T> {
    pub(super) inner: T,
    pub(super) script: Script,
    pub(super) outage: Outage,
    pub(super) starts: Starts,
}

impl<T> FaultySession<T> {
    fn available(&mut self) -> Result<&mut T, StoreError> {
        self.outage.check()?;
        Ok(&mut self.inner)
    }
}

forward! {
    [impl<T: Session> Session for FaultySession<T>] {
        type Connection = T::Connection;

        async fn begin(&mut self) -> Result<(), StoreError> {
            self.outage.check()?;
            self.script.across(Seam::Begin, self.inner.begin(), unavailable).await
        }

        async fn claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            self.outage.check()?;
            self.script.across(Seam::Claim, self.inner.claim(consumer, ids), unavailable).await
        }

        // The combined calls are forwarded whole, so that the suites test the SQL that runs in production.
        async fn begin_and_claim_records(
            &mut self,
            consumer: &ConsumerName,
            records: &[InboxRecord],
        ) -> Result<Vec<bool>, StoreError> {
            self.outage.check()?;
            // Such claims can deadlock, which their short lock timeout would hide.
            if !records.is_sorted_by_key(|record| &record.id) {
                return Err(StoreError::new(Fault::Refused, "the claimed ids are not sorted; sort them"));
            }
            self.script.across(Seam::Begin, async { Ok(()) }, unavailable).await?;
            self.script.across(Seam::Claim, self.inner.begin_and_claim_records(consumer, records), unavailable).await
        }

        async fn prove_and_commit(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<(), StoreError> {
            self.outage.check()?;
            self.script.across(Seam::LastStatement, async { Ok(()) }, unavailable).await?;
            self.script.across(Seam::Commit, self.inner.prove_and_commit(consumer, ids), unknown).await
        }

        async fn commit_and_claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
            next: &mut NextClaim<'_>,
        ) -> Result<bool, StoreError> {
            self.outage.check()?;
            self.script.across(Seam::LastStatement, async { Ok(()) }, unavailable).await?;
            self.script.across(Seam::Commit, self.inner.commit_and_claim(consumer, ids, next), unknown).await
        }

        fn before_handler(&mut self, id: &MessageId) {
            self.inner.before_handler(id);
        }

        fn had_conflict(&self) -> bool {
            self.inner.had_conflict()
        }

        async fn between_handlers(&mut self) -> Result<(), StoreError> {
            self.inner.between_handlers().await
        }

        fn connection(&mut self) -> &mut T::Connection {
            self.inner.connection()
        }

        async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.outage.check()?;
            self.script.across(Seam::LastStatement, self.inner.prove(consumer, ids), unavailable).await
        }

        async fn commit(&mut self) -> Result<(), StoreError> {
            // The caller cannot tell whether COMMIT was sent, so the outcome is unknown.
            self.outage.check().map_err(|error| StoreError::new(Fault::Unknown, error.to_string()))?;
            self.script.across(Seam::Commit, self.inner.commit(), unknown).await
        }

        async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
            self.outage.check()?;
            self.starts.0.fetch_add(1, Ordering::SeqCst);
            self.inner.record_start(consumer, id).await
        }

        async fn record_first_starts(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            self.outage.check()?;
            self.starts.0.fetch_add(ids.len() as u64, Ordering::SeqCst);
            self.inner.record_first_starts(consumer, ids).await
        }

        fn failures(&mut self) -> &mut dyn FailureSession {
            self
        }

        fn expires_at(&self) -> Option<std::time::Instant> {
            self.inner.expires_at()
        }

        fn discard(self) {
            self.inner.discard();
        }
    }

    to self.available()?;
    async fn savepoint(&mut self) -> Result<(), StoreError>;
    async fn release(&mut self) -> Result<(), StoreError>;
    async fn rollback_to(&mut self) -> Result<(), StoreError>;
    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;
    async fn rollback(&mut self) -> Result<(), StoreError>;
    async fn has_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError>;
    async fn read_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<InboxRecord>, StoreError>;
    async fn counters(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<Counters, StoreError>;
    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError>;
    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError>;
    async fn forget_attempts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError>;
    async fn record_dead_letter(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError>;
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
        self.outage.check()?;
        let call = self.inner.failures().store(scope, record, row, transition);
        self.script.about(&record.message).across(Seam::StoreFailure, call, unknown).await
    }

    async fn contains(&mut self, row: i64) -> Result<bool, StoreError> {
        self.available()?.failures().contains(row).await
    }

    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
        self.available()?.failures().blocked(scope, keys).await
    }

    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
        self.outage.check()?;
        let call = self.inner.failures().append(scope, records);
        self.script.across(Seam::StoreWaiting, call, unknown).await
    }

    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        self.outage.check()?;
        let call = self.inner.failures().remove(rows);
        self.script.across(Seam::RemoveRows, call, unavailable).await
    }
}
