//! The defects that a broken inbox store can have.

use crate::case::defects;

/// The defects that test aftercommit's own inbox suite. They are not part of the stable API, unlike [`Broken`], which is
/// exhaustive.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// The store is correct, as a control.
    None,
    /// A defect that also tests the store suite.
    Store(Broken),
    /// Every claim succeeds, and the proof does not detect it.
    ClaimAlwaysSucceeds,
    /// Every message is reported as a duplicate.
    ClaimNeverSucceeds,
    /// Like PostgreSQL's driver without the proof: committing an aborted transaction returns `Ok`.
    ProofAlwaysHolds,
    /// A successful commit is reported as refused.
    CommitReportsRefused,
    /// Claims of unhandled messages are kept, and the proof does not detect it.
    UnclaimIsNoOp,
    /// The failure count is never cleared.
    ForgetIsNoOp,
    /// The start count is never cleared.
    StartsAreNeverForgotten,
    /// The start count never exceeds 1.
    StartsAreNotCounted,
}

defects! {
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
