//! Fault injection for inbox stores.

mod failures;
mod features;

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;

use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::control::ConsumerControl;
use aftercommit_inbox::failures::{FailureAdmin, FailureSession, FailureStore};
use aftercommit_inbox::retention::ProgressStore;
use aftercommit_inbox::store::NextClaim;
use aftercommit_inbox::{Failures, Fault, InboxStore, Session, StoreError};

use super::script::{Injected, Script, Seam};

/// A store whose begin, claim, proof, commit and writes to the failure table go through a [`Script`], and which can simulate an [`Outage`].
///
/// Injected errors are [`Fault::Unavailable`], or [`Fault::Unknown`] for a commit.
#[derive(Clone, Debug)]
pub struct FaultyStore<S> {
    inner: S,
    script: Script,
    outage: Outage,
    starts: Starts,
}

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

/// A switch that simulates a database outage. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct Outage(Arc<AtomicBool>);

impl Outage {
    /// Starts the outage: calls fail without reaching the database.
    pub fn begin(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Ends the outage.
    pub fn end(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.0.load(Ordering::SeqCst) {
            return Err(StoreError::new(Fault::Unavailable, "injected: the database is unavailable"));
        }
        Ok(())
    }
}

impl<S: InboxStore> FaultyStore<S> {
    /// Wraps a store.
    #[must_use]
    pub fn new(inner: S, script: Script) -> Self {
        Self { inner, script, outage: Outage::default(), starts: Starts::default() }
    }

    /// The store's outage switch.
    #[must_use]
    pub fn outage(&self) -> Outage {
        self.outage.clone()
    }

    /// The store's counter of handler starts.
    #[must_use]
    pub fn starts(&self) -> Starts {
        self.starts.clone()
    }
}

fn unavailable(injected: Injected) -> StoreError {
    StoreError::new(Fault::Unavailable, injected.to_string()).with_source(injected)
}

fn unknown(injected: Injected) -> StoreError {
    StoreError::new(Fault::Unknown, injected.to_string()).with_source(injected)
}

#[async_trait]
impl<S: InboxStore> InboxStore for FaultyStore<S> {
    type Connection = S::Connection;
    type Session = FaultySession<S::Session>;

    fn product(&self) -> &'static str {
        self.inner.product()
    }

    fn max_sessions(&self) -> usize {
        self.inner.max_sessions()
    }

    async fn check(&self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.check().await
    }

    async fn open(&self) -> Result<Self::Session, StoreError> {
        self.outage.check()?;
        let inner = self.inner.open().await?;
        let (script, outage, starts) = (self.script.clone(), self.outage.clone(), self.starts.clone());
        Ok(FaultySession { inner, script, outage, starts })
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault> {
        self.inner.classify(error)
    }

    fn failure_store(&self) -> Option<Arc<dyn FailureStore>> {
        let (inner, script, outage) = (self.inner.failure_store()?, self.script.clone(), self.outage.clone());
        Some(Arc::new(failures::FaultyFailures { inner, script, outage }))
    }

    fn failure_admin(&self) -> Option<Arc<dyn FailureAdmin>> {
        self.inner.failure_admin()
    }

    fn consumer_control(&self) -> Option<Arc<dyn ConsumerControl>> {
        self.inner.consumer_control()
    }

    fn progress_store(&self) -> Option<Arc<dyn ProgressStore>> {
        self.inner.progress_store()
    }

    async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        self.outage.check()?;
        self.inner.is_empty_for(consumer).await
    }

    async fn pruned_through(
        &self,
        consumer: &ConsumerName,
    ) -> Result<Option<time::OffsetDateTime>, StoreError> {
        self.outage.check()?;
        self.inner.pruned_through(consumer).await
    }
}

/// A session of a [`FaultyStore`].
#[derive(Debug)]
pub struct FaultySession<T> {
    inner: T,
    script: Script,
    outage: Outage,
    starts: Starts,
}

#[async_trait]
impl<T: Session> Session for FaultySession<T> {
    type Connection = T::Connection;

    async fn begin(&mut self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.script.across(Seam::Begin, self.inner.begin(), unavailable).await
    }

    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError> {
        self.outage.check()?;
        self.script.across(Seam::Claim, self.inner.claim(consumer, ids), unavailable).await
    }

    // The combined calls are forwarded whole, so that the suites test the SQL that runs in production.
    async fn begin_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        self.outage.check()?;
        self.script.across(Seam::Begin, async { Ok(()) }, unavailable).await?;
        self.script.across(Seam::Claim, self.inner.begin_and_claim(consumer, ids), unavailable).await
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

    async fn between_handlers(&mut self) -> Result<(), StoreError> {
        self.inner.between_handlers().await
    }

    fn connection(&mut self) -> &mut T::Connection {
        self.inner.connection()
    }

    async fn savepoint(&mut self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.savepoint().await
    }

    async fn release(&mut self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.release().await
    }

    async fn rollback_to(&mut self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.rollback_to().await
    }

    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.unclaim(consumer, ids).await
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

    async fn rollback(&mut self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.rollback().await
    }

    async fn has_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        self.outage.check()?;
        self.inner.has_records(consumer, ids).await
    }

    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError> {
        self.outage.check()?;
        self.inner.record_failure(consumer, id, error).await
    }

    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
        self.outage.check()?;
        self.starts.0.fetch_add(1, Ordering::SeqCst);
        self.inner.record_start(consumer, id).await
    }

    async fn forget_starts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.forget_starts(consumer, id).await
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

    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.forget_starts_of(consumer, ids).await
    }

    async fn forget_attempts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.forget_attempts(consumer, id).await
    }

    async fn forget_attempts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.forget_attempts_of(consumer, ids).await
    }

    async fn record_dead_letter(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
    ) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.record_dead_letter(consumer, id).await
    }

    fn failures(&mut self) -> Option<&mut dyn FailureSession> {
        self.inner.failures()?;
        Some(self)
    }

    fn expires_at(&self) -> Option<std::time::Instant> {
        self.inner.expires_at()
    }

    fn discard(self) {
        self.inner.discard();
    }
}
