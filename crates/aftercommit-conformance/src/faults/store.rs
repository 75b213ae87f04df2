//! Fault injection for inbox stores.

mod failures;
mod features;
mod outage;
mod session;

use std::error::Error;
use std::sync::Arc;

use async_trait::async_trait;

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::FailureAdmin;
use aftercommit_inbox::driver::failures::FailureStore;
use aftercommit_inbox::driver::store::SharedState;

use super::script::Script;

pub use outage::Outage;
pub use session::{FaultySession, Starts};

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

    /// A session has its store's script, so each consumer keeps its own, as one in another process would.
    fn shared_state(&self) -> SharedState {
        SharedState::default()
    }

    fn wake_relays(&self) {
        self.inner.wake_relays();
    }

    async fn apply_migrations(&self) -> Result<(), StoreError> {
        self.outage.check()?;
        self.inner.apply_migrations().await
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

    fn failure_store(&self) -> Arc<dyn FailureStore> {
        let inner = self.inner.failure_store();
        Arc::new(failures::FaultyFailures { inner, script: self.script.clone(), outage: self.outage.clone() })
    }

    fn failure_admin(&self) -> Arc<dyn FailureAdmin> {
        self.inner.failure_admin()
    }

    fn consumer_control(&self) -> Arc<dyn ConsumerControl> {
        self.inner.consumer_control()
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
