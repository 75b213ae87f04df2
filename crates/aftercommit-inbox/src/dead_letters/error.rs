use std::time::Duration;

use aftercommit_core::{BrokerError, PublishError, SettleError, SourceError, StoreError};

/// An error in an operation on dead letters. The affected dead letter remains queued.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeadLetterError {
    /// The dead letters could not be opened.
    #[error("failed to open the dead letters")]
    Broker(#[from] BrokerError),
    /// The dead letters were opened, but the broker is unavailable or denies access.
    #[error("failed to read the dead letters: {reason}")]
    Away {
        /// The reason that the source reports.
        reason: String,
    },
    /// The broker reports more dead letters and does not deliver them.
    #[error("the broker has more dead letters but delivered none for {} s", idle.as_secs())]
    Stalled {
        /// The time since the last delivery.
        idle: Duration,
    },
    /// The source failed.
    #[error("the dead-letter source failed")]
    Source(#[from] SourceError),
    /// Querying the inbox or resetting the attempts failed.
    #[error("failed to access the inbox")]
    Store(#[from] StoreError),
    /// The broker did not confirm the replayed message.
    #[error("failed to publish the replayed message; the dead letter remains queued")]
    NotSent(#[source] PublishError),
    /// The broker stores only an offset, and an earlier, skipped dead letter could not be moved to the end.
    #[error(
        "failed to move an earlier, skipped dead letter to the end of the queue; this one remains queued"
    )]
    NotMoved(#[source] PublishError),
    /// The dead letter was replayed or discarded, but its acknowledgement failed.
    #[error("failed to acknowledge the dead letter after replay or discard; it remains queued")]
    NotSettled(#[source] SettleError),
}

impl DeadLetterError {
    /// Whether the same call may succeed later without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Broker(error) => error.is_retryable(),
            Self::Store(error) => error.is_retryable(),
            Self::NotSent(error) | Self::NotMoved(error) => error.is_retryable(),
            Self::Away { .. } | Self::Stalled { .. } | Self::Source(_) | Self::NotSettled(_) => true,
        }
    }

    /// Whether the error affects only one dead letter, so that the scan can continue with the next.
    #[must_use]
    pub const fn is_of_one_dead_letter(&self) -> bool {
        matches!(self, Self::NotSent(error) if !error.is_retryable())
    }
}
