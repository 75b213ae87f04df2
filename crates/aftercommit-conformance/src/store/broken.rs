//! An inbox store with one deliberate defect, to verify that the suite detects it.

mod fixture;
mod session;

use std::error::Error;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use aftercommit_inbox::{Fault, InboxStore, StoreError};
use async_trait::async_trait;

pub use fixture::BrokenFixture;
pub use session::BrokenSession;

/// The defect to introduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Broken {
    /// Keys are compared case-insensitively.
    FoldsCase,
    /// The key omits the consumer.
    ForgetsConsumers,
    /// Ids are truncated to 100 characters.
    CutsIds,
    /// Every claim succeeds, even for a duplicate.
    ClaimsTwice,
    /// Claim results are returned in reverse order.
    TurnsAnswersRound,
    /// A duplicate is an error.
    ChokesOnDuplicates,
    /// A concurrent transaction fails with a conflict instead of waiting.
    NeverWaits,
    /// The proof always succeeds.
    ProvesAlways,
    /// The proof checks the claimed ids instead of the handled ones.
    ProvesTheWrongIds,
    /// A commit needs no proof.
    CommitsUnproved,
    /// Commit errors are reported as success.
    SwallowsCommitErrors,
    /// A commit rolls back and reports success.
    CommitsNothing,
    /// A refused commit is reported as having an unknown outcome.
    MistakesRefusals,
    /// A rollback commits.
    RollbackCommits,
    /// A rollback always succeeds.
    RollsBackAnything,
    /// Savepoints are not set.
    SetsNoSavepoints,
    /// Rolling back to a savepoint rolls back the whole transaction.
    RollsBackAll,
    /// Claims of failed messages are kept.
    UnclaimsNothing,
    /// Unclaiming another transaction's claim succeeds.
    UnclaimsAnything,
    /// Dropped sessions stay open.
    KeepsDropped,
    /// Each failure is counted twice.
    CountsTwice,
    /// Each start is counted twice.
    StartsTwice,
    /// Failures are not recorded.
    CountsNothing,
    /// The time of the first failure is overwritten by the last.
    MovesFirstTimes,
    /// The last error is not stored.
    LosesTexts,
    /// An error text that contains NUL cannot be stored.
    ChokesOnNul,
    /// A start is also counted as a failure.
    MixesCounters,
    /// Starts are counted for a message that is already handled.
    StartsHandled,
    /// Counters are never cleared.
    ForgetsNothing,
    /// Errors are classified by their text.
    JudgesByText,
    /// No handler error is classified as a database fault.
    JudgesNothing,
    /// Pool exhaustion is reported as a refusal instead of unavailability.
    MistakesEmptyPools,
    /// The startup check always passes.
    ChecksNothing,
    /// The startup check always fails.
    RefusesAll,
    /// Sessions may occupy the whole pool.
    HoldsAll,
    /// A transaction may begin inside another one.
    BeginsTwice,
    /// Migration accepts a newer schema version.
    MigratesBlindly,
    /// Migrating again loses rows.
    MigratesAnew,
}

impl Broken {
    /// Every defect.
    pub const ALL: &'static [Self] = &[
        Self::FoldsCase,
        Self::ForgetsConsumers,
        Self::CutsIds,
        Self::ClaimsTwice,
        Self::TurnsAnswersRound,
        Self::ChokesOnDuplicates,
        Self::NeverWaits,
        Self::ProvesAlways,
        Self::ProvesTheWrongIds,
        Self::CommitsUnproved,
        Self::SwallowsCommitErrors,
        Self::CommitsNothing,
        Self::MistakesRefusals,
        Self::RollbackCommits,
        Self::RollsBackAnything,
        Self::SetsNoSavepoints,
        Self::RollsBackAll,
        Self::UnclaimsNothing,
        Self::UnclaimsAnything,
        Self::KeepsDropped,
        Self::CountsTwice,
        Self::StartsTwice,
        Self::CountsNothing,
        Self::MovesFirstTimes,
        Self::LosesTexts,
        Self::ChokesOnNul,
        Self::MixesCounters,
        Self::StartsHandled,
        Self::ForgetsNothing,
        Self::JudgesByText,
        Self::JudgesNothing,
        Self::MistakesEmptyPools,
        Self::ChecksNothing,
        Self::RefusesAll,
        Self::HoldsAll,
        Self::BeginsTwice,
        Self::MigratesBlindly,
        Self::MigratesAnew,
    ];
}

/// Wraps an inbox store and introduces one defect.
#[derive(Debug)]
pub struct BrokenStore<S: InboxStore> {
    inner: S,
    broken: Broken,
    kept: Arc<Mutex<Vec<S::Session>>>,
    open: Arc<AtomicUsize>,
}

impl<S: InboxStore> BrokenStore<S> {
    /// Introduces `broken` into `inner`.
    #[must_use]
    pub fn new(inner: S, broken: Broken) -> Self {
        Self { inner, broken, kept: Arc::default(), open: Arc::default() }
    }
}

#[async_trait]
impl<S: InboxStore> InboxStore for BrokenStore<S> {
    type Connection = S::Connection;
    type Session = BrokenSession<S::Session>;

    fn product(&self) -> &'static str {
        self.inner.product()
    }

    fn max_sessions(&self) -> usize {
        match self.broken {
            Broken::HoldsAll => usize::MAX,
            _ => self.inner.max_sessions(),
        }
    }

    async fn check(&self) -> Result<(), StoreError> {
        match self.broken {
            Broken::ChecksNothing => Ok(()),
            Broken::RefusesAll => Err(StoreError::new(Fault::Unsafe, "refused")),
            _ => self.inner.check().await,
        }
    }

    async fn open(&self) -> Result<Self::Session, StoreError> {
        let session = self.inner.open().await.map_err(|error| match self.broken {
            Broken::MistakesEmptyPools => StoreError::new(Fault::Refused, "no connection"),
            _ => error,
        })?;
        Ok(BrokenSession::new(session, self.broken, Arc::clone(&self.kept), Arc::clone(&self.open)))
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault> {
        match self.broken {
            Broken::JudgesNothing => None,
            Broken::JudgesByText => {
                let text = aftercommit_core::chain(error);
                let conflict = ["deadlock", "locked", "serialize"].iter().any(|word| text.contains(word));
                let unavailable = ["connection", "timed out"].iter().any(|word| text.contains(word));
                conflict.then_some(Fault::Conflict).or_else(|| unavailable.then_some(Fault::Unavailable))
            }
            _ => self.inner.classify(error),
        }
    }
}
