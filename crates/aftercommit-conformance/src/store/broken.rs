//! An inbox store with one deliberate defect, to verify that the suite detects it.

mod defect;
mod fixture;
mod session;

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::RetentionStore;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::FailureAdmin;
use aftercommit_inbox::driver::failures::FailureStore;
use aftercommit_inbox::driver::retention::{ProgressReport, Prune, Recorded, SourceProgress};
use aftercommit_inbox::driver::store::SharedState;
use parking_lot::Mutex;
use time::OffsetDateTime;

use crate::forward::forward;
use defect::Defect::Store;
pub use defect::{Broken, Defect};
pub use fixture::BrokenFixture;
pub use session::BrokenSession;

/// Wraps an inbox store and introduces one defect.
#[derive(Debug)]
pub struct BrokenStore<S: InboxStore> {
    inner: S,
    defect: Defect,
    kept: Arc<Mutex<Vec<S::Session>>>,
    open: Arc<AtomicUsize>,
}

impl<S: InboxStore> BrokenStore<S> {
    /// Introduces `broken` into `inner`.
    #[must_use]
    pub fn new(inner: S, broken: Broken) -> Self {
        Self::with_defect(inner, Store(broken))
    }

    /// Introduces `defect` into `inner`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_defect(inner: S, defect: Defect) -> Self {
        Self { inner, defect, kept: Arc::default(), open: Arc::default() }
    }
}

forward! {
    [impl<S: InboxStore> InboxStore for BrokenStore<S>] {
        type Connection = S::Connection;
        type Session = BrokenSession<S::Session>;

        fn max_sessions(&self) -> usize {
            match self.defect {
                Store(Broken::HoldsAll) => usize::MAX,
                _ => self.inner.max_sessions(),
            }
        }

        async fn check(&self) -> Result<(), StoreError> {
            match self.defect {
                Store(Broken::ChecksNothing) => Ok(()),
                Store(Broken::RefusesAll) => Err(StoreError::new(Fault::Unsafe, "refused")),
                _ => self.inner.check().await,
            }
        }

        async fn open(&self) -> Result<Self::Session, StoreError> {
            let session = self.inner.open().await.map_err(|error| match self.defect {
                Store(Broken::MistakesEmptyPools) => StoreError::new(Fault::Refused, "no connection"),
                _ => error,
            })?;
            Ok(BrokenSession::new(session, self.defect, Arc::clone(&self.kept), Arc::clone(&self.open)))
        }

        fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault> {
            match self.defect {
                Store(Broken::JudgesNothing) => None,
                Store(Broken::JudgesByText) => {
                    let text = aftercommit_core::driver::chain(error);
                    let conflict = ["deadlock", "locked", "serialize"].iter().any(|word| text.contains(word));
                    let unavailable = ["connection", "timed out"].iter().any(|word| text.contains(word));
                    conflict.then_some(Fault::Conflict).or_else(|| unavailable.then_some(Fault::Unavailable))
                }
                _ => self.inner.classify(error),
            }
        }

        /// A session has its store's defect, so each consumer keeps its own.
        fn shared_state(&self) -> SharedState {
            SharedState::default()
        }
    }

    to self.inner;
    fn product(&self) -> &'static str;
    fn wake_relays(&self);
    fn failure_store(&self) -> Arc<dyn FailureStore>;
    fn failure_admin(&self) -> Arc<dyn FailureAdmin>;
    fn consumer_control(&self) -> Arc<dyn ConsumerControl>;
    async fn apply_migrations(&self) -> Result<(), StoreError>;
    async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError>;
    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError>;
}

forward! {
    [impl<S: InboxStore> RetentionStore for BrokenStore<S>] {}

    to self.inner;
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
