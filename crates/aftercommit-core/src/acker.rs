//! Settling a delivery: acknowledging it, or releasing it for redelivery.

use std::time::Duration;

use async_trait::async_trait;

use crate::BoxError;

/// A single-use handle that settles one delivery.
///
/// # Contract
/// - **Single use.** Settling consumes the acker, so a delivery cannot be settled twice.
/// - **Individual.** Settling affects only this delivery, in any order. It is never cumulative.
/// - **Explicit.** Dropping an acker settles nothing. The broker redelivers the message when the connection, lease or
///   assignment ends.
/// - **Accurate.** [`Settled`] never overstates the progress made. A client library's "false", "queued" or "no receipt"
///   is not success.
/// - **Stale ackers send nothing.** After a reconnect, a revocation or an expired lease, the tag, offset or handle may
///   refer to another message, so both methods return [`SettleError::Lost`]. This is not a failure of the message: it
///   is redelivered and the inbox deduplicates it.
///
/// # Who may call `ack`
/// Only code that holds evidence of a commit, a duplicate or a confirmed dead letter. In aftercommit that is
/// `aftercommit_inbox::evidence`; a lint rejects other callers.
#[async_trait]
pub trait Acker: Send + Sync {
    /// Acknowledges the message.
    ///
    /// # Errors
    /// [`SettleError::Lost`] if the delivery is stale. [`SettleError::Backend`] if the client failed; the broker may or
    /// may not have received the acknowledgement.
    ///
    /// # Cancel safety
    /// If cancelled, the acknowledgement may not reach the broker, which then redelivers the message.
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError>;

    /// Releases the message for redelivery without counting against any delivery limit.
    ///
    /// If requeueing would count against such a limit, or the broker cannot requeue, the client holds the message
    /// unsettled and redelivers it when it is due. If the connection ends first, the broker redelivers it.
    ///
    /// # Errors
    /// - [`SettleError::Lost`] if the delivery is stale. The broker redelivers it.
    /// - [`SettleError::Unsupported`] if the delay exceeds [`Capabilities::delay`](crate::Capabilities::delay); it is
    ///   never shortened silently. Check beforehand: the acker is consumed, so the message stays unsettled until its
    ///   connection ends.
    /// - [`SettleError::Backend`] if the client failed.
    ///
    /// # Cancel safety
    /// If cancelled, the message may be redelivered at a different time than requested.
    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError>;

    /// Returns `true` if the delivery is known to be stale, so that the consumer can skip it. `false` guarantees
    /// nothing.
    fn is_lost(&self) -> bool {
        false
    }
}

/// When a released message is redelivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redelivery {
    /// As soon as possible.
    Now,
    /// After at least this delay.
    After(Duration),
}

/// How far a settlement progressed, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Settled {
    /// Recorded in the client but not yet sent. A crash now causes a redelivery. With
    /// [`Settlement::UpTo`](crate::Settlement::UpTo), so does closing the source while an earlier message is unsettled.
    Staged,
    /// Written to the socket; the protocol has no receipt.
    Sent,
    /// Confirmed by the broker.
    Confirmed,
}

/// An error settling a delivery.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SettleError {
    /// The delivery is stale: its channel, partition assignment or lease has ended. The broker redelivers the message,
    /// unless a Kafka offset commit that covers it was in flight and is still applied.
    #[error("the delivery can no longer be settled: {reason}")]
    Lost {
        /// Why the delivery became stale.
        reason: &'static str,
    },
    /// The broker does not support the request.
    #[error("{product} cannot {request}")]
    Unsupported {
        /// The broker's name.
        product: &'static str,
        /// The unsupported operation.
        request: String,
    },
    /// The client library failed. The broker may or may not have received the request.
    #[error("failed to settle the delivery")]
    Backend(#[source] BoxError),
}

impl SettleError {
    /// Shorthand for [`SettleError::Lost`].
    #[must_use]
    pub const fn lost(reason: &'static str) -> Self {
        Self::Lost { reason }
    }

    /// Returns `false`, because the acker is consumed. The message is redelivered when its connection ends, at the
    /// latest.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        false
    }
}
