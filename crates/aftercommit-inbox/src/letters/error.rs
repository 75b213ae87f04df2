use std::time::Duration;

use aftercommit_core::{BrokerError, PublishError, SettleError, SourceError};

use crate::store::StoreError;

/// Why something could not be done with dead letters. The letter in question is still there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LettersError {
    /// They cannot be opened.
    #[error("the dead letters cannot be opened")]
    Broker(#[from] BrokerError),
    /// They were opened, and nobody lets us read them.
    #[error("the dead letters cannot be read: {reason}")]
    Away {
        /// What the source says.
        reason: String,
    },
    /// The broker reports more dead letters and does not deliver them.
    #[error("the broker has more dead letters but delivered none for {} s", idle.as_secs())]
    Stalled {
        /// For how long nothing arrived.
        idle: Duration,
    },
    /// The source ended.
    #[error("the dead letters cannot be read any more")]
    Source(#[from] SourceError),
    /// The inbox cannot be asked, or does not forget the attempts.
    #[error("the inbox cannot be asked")]
    Store(#[from] StoreError),
    /// The broker has not confirmed the message.
    #[error("the message was not taken, and its letter stays")]
    NotSent(#[source] PublishError),
    /// The broker remembers a position only, and a letter that stays is in the way.
    #[error(
        "an earlier letter, which stays, could not be moved out of the way; nothing was done with this one"
    )]
    NotMoved(#[source] PublishError),
    /// It was replayed or discarded, and the broker does not know it.
    #[error("it was done, but the broker did not hear of it, and the letter stays")]
    NotSettled(#[source] SettleError),
}

impl LettersError {
    /// Whether the same call may succeed later without anybody changing a setting.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Broker(error) => error.is_retryable(),
            Self::Store(error) => error.is_retryable(),
            Self::NotSent(error) | Self::NotMoved(error) => error.is_retryable(),
            Self::Away { .. } | Self::Stalled { .. } | Self::Source(_) | Self::NotSettled(_) => true,
        }
    }

    /// Whether it is about one letter, so that another one may fare better.
    #[must_use]
    pub const fn is_of_one_letter(&self) -> bool {
        matches!(self, Self::NotSent(error) if !error.is_retryable())
    }
}
