//! The errors of the server and the driver, classified as the PostgreSQL store classifies them.

use std::error::Error as _;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::store::ClaimHeld;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("the connection was lost")]
    ConnectionLost,
    #[error("the database did not respond in time")]
    ResponseTimeout,
    #[error("the database is unavailable, or the connection pool is exhausted")]
    PoolTimeout,
    #[error("the database closed the connection, because its transaction was idle for too long")]
    IdleTimeout,
    #[error("timed out waiting for a lock")]
    LockTimeout,
    #[error("deadlock detected")]
    Deadlock,
    #[error("a handler ignored a failed statement, which aborted the transaction")]
    FailedTransaction,
    #[error("a handler ended the transaction")]
    EndedTransaction,
    #[error("the transaction does not hold exactly what it claimed")]
    ClaimMissing,
    #[error("no savepoint is open")]
    NoSavepoint,
    #[error("only the store may commit during a batch")]
    GuardedCommit,
    #[error("the statement is invalid")]
    InvalidStatement,
}

impl Error {
    /// `None` is an ordinary failed attempt.
    pub(crate) const fn of_handler(self) -> Option<Fault> {
        match self {
            Self::ConnectionLost | Self::ResponseTimeout | Self::PoolTimeout => Some(Fault::Unavailable),
            Self::Deadlock => Some(Fault::Conflict),
            _ => None,
        }
    }

    pub(crate) const fn of_statement(self) -> Fault {
        match self {
            Self::ConnectionLost | Self::ResponseTimeout | Self::PoolTimeout => Fault::Unavailable,
            Self::LockTimeout | Self::Deadlock => Fault::Conflict,
            Self::GuardedCommit | Self::InvalidStatement => Fault::Refused,
            Self::IdleTimeout
            | Self::FailedTransaction
            | Self::EndedTransaction
            | Self::ClaimMissing
            | Self::NoSavepoint => Fault::Aborted,
        }
    }

    /// For a proof that was sent together with COMMIT.
    pub(crate) const fn of_proof_with_commit(self) -> Fault {
        match self.of_statement() {
            Fault::Unavailable => Fault::Unknown,
            other => other,
        }
    }

    pub(crate) const fn of_commit(self) -> Fault {
        if matches!(self, Self::IdleTimeout) { Fault::Unknown } else { self.of_proof_with_commit() }
    }

    pub(crate) fn in_call(self, call: &str, classify: fn(Self) -> Fault) -> StoreError {
        StoreError::new(classify(self), format!("{call} failed")).with_source(self)
    }
}

/// Reports the lock timeout of a claim or a lease acquisition as [`ClaimHeld`].
pub(crate) fn claim_error(error: StoreError) -> StoreError {
    let is_held = error.source().and_then(|source| source.downcast_ref()) == Some(&Error::LockTimeout);
    if is_held { error.with_source(ClaimHeld::default()) } else { error }
}

/// Identifies a connection, and thereby its transaction.
pub(crate) type ConnectionId = (u64, crate::ClientId);

/// Why a statement did not complete.
pub(crate) enum Interrupt {
    LockedBy(ConnectionId),
    Error(Error),
}

impl From<Error> for Interrupt {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

/// The result of a statement on the server.
pub(crate) type Executed<T = ()> = Result<T, Interrupt>;
