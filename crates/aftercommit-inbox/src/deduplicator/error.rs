//! The error of one call.

use std::time::Duration;

use aftercommit_core::{Failure, Fault, IdError, StoreError};

use crate::store::InboxStore;

/// Why [`Deduplicator::once`](super::Deduplicator::once) failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError {
    /// The id cannot be stored. The closure did not run.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The closure returned this failure, and its writes were rolled back.
    #[error("the handler failed: {}", .0.chain())]
    Failed(Failure),
    /// The call could not finish within the [deadline](super::DeduplicatorBuilder::deadline), and any writes were rolled back.
    #[error(
        "the call could not finish within its deadline of {0:?}, which includes waiting for a lane and the database"
    )]
    DeadlineExceeded(Duration),
    /// A statement of the inbox or the closure met a conflict or an outage, or the proof failed. After [`Fault::Unknown`] the
    /// transaction may have committed.
    #[error("the inbox transaction failed")]
    Store(#[from] StoreError),
}

impl OnceError {
    /// Whether the sender should try again. That is so unless the id is invalid or the closure returned a permanent failure, such
    /// as [`Failure::poison`]. A database that is misconfigured is no reason to drop a message.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Id(_) => false,
            Self::Failed(failure) => failure.class().is_retryable(),
            Self::DeadlineExceeded(_) | Self::Store(_) => true,
        }
    }

    /// Tells the database's faults from the closure's own, as a consumer does.
    pub(super) fn of_effect(failure: Failure, store: &impl InboxStore) -> Self {
        let source = failure.source().filter(|_| !failure.is_stated());
        match source.and_then(|source| store.classify(source)) {
            Some(fault) => StoreError::new(fault, failure.chain()).into(),
            None => Self::Failed(failure),
        }
    }

    pub(super) const fn is_connection_usable(&self) -> bool {
        match self {
            Self::Store(error) => matches!(error.fault(), Fault::Conflict),
            _ => true,
        }
    }
}
