//! Receiving messages from a broker.

use async_trait::async_trait;

use crate::BoxError;
use crate::capabilities::Capabilities;
use crate::delivery::Batch;
use crate::facts::Loss;
use crate::health::Signal;

/// The stream of deliveries of one subscription.
///
/// # Contract
/// - **At least once.** An unacknowledged message is redelivered after a release or a reconnect, or to the next
///   process.
/// - **Bounded.** At most [`Capabilities::prefetch`] deliveries are unsettled, including those held for a delay. At
///   that limit [`recv`](Self::recv) waits, and the client buffers no more than the limit. If it reports a
///   [`Capabilities::memory_budget`], `recv` also returns no new message while unsettled deliveries fill half of that.
///   While deliveries of some partitions are stalled, a source may exceed both limits by a bounded reserve for the others.
/// - **Reconnects.** After a lost connection, a closed channel, a cancelled consumer or a recreated queue, the source
///   resubscribes with backoff while `recv` keeps waiting. Settling an earlier delivery returns
///   [`Lost`](crate::SettleError::Lost).
/// - **Reports health.** [`health`](Self::health) is down whenever the source is not subscribed, and after it is
///   closed.
/// - **Preserves messages.** `recv` returns whatever bytes a producer could publish. A value that does not map to an
///   envelope field stays in the headers and causes no error.
#[async_trait]
pub trait Source: Send {
    /// Returns the guarantees of this source.
    fn capabilities(&self) -> Capabilities;

    /// Returns a signal that is up while the source is subscribed.
    fn health(&self) -> Signal;

    /// Waits for at least one delivery and returns up to `max`, without waiting to fill the batch. A `max` of 0 counts
    /// as 1.
    ///
    /// # Errors
    /// [`SourceError::Closed`] if this source will never deliver again. [`SourceError::Backend`] if it failed in a way
    /// that reconnecting cannot fix.
    ///
    /// # Cancel safety
    /// Cancel safe: no delivery is lost.
    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError>;

    /// Asks the broker whether [`recv`](Self::recv) has returned every message that was stored when the source was
    /// opened.
    ///
    /// Sources of [dead letters](crate::Broker::dead_letters) implement this so that a slow or throttled broker is not
    /// mistaken for an empty one. It is called when `recv` has been idle, and returns [`Backlog::Unknown`] by default.
    ///
    /// Messages in transit or buffered in the client count as remaining; deliveries that `recv` has returned do not,
    /// settled or not. So that a scan does not end early, those that another reader holds should count as remaining.
    /// Messages stored later may count either way.
    ///
    /// # Errors
    /// [`SourceError::Backend`] if the broker cannot be queried.
    ///
    /// # Cancel safety
    /// Cancel safe: it takes no delivery.
    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        Ok(Backlog::Unknown)
    }

    /// Flushes staged settlements and closes the subscription. Unsettled messages return to the broker, and their
    /// ackers return `Lost`.
    ///
    /// # Errors
    /// [`SourceError::Backend`] if the flush failed. The affected messages are redelivered.
    ///
    /// # Cancel safety
    /// If cancelled, the subscription is closed without the flush.
    async fn close(self: Box<Self>) -> Result<(), SourceError>;
}

/// Records the messages that the broker deleted unread; see [`Broker::source_with_recorder`](crate::Broker::source_with_recorder).
#[async_trait]
pub trait LossRecorder: std::fmt::Debug + Send + Sync {
    /// Returns when the losses are recorded durably, or when waiting cannot help. It waits through a database outage.
    ///
    /// # Cancel safety
    /// If cancelled, they may have been recorded. Recording them again is harmless.
    async fn record(&self, losses: &[Loss]);
}

/// The result of [`Source::backlog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backlog {
    /// This source cannot tell. Readers fall back on an idle timeout.
    Unknown,
    /// The broker has messages that `recv` has not returned yet.
    Remaining,
    /// `recv` has returned everything that was stored when the source was opened.
    Drained,
}

/// Why a source ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The source was closed locally.
    #[error("the source is closed")]
    Closed,
    /// The client failed in a way that reconnecting cannot fix.
    #[error("the source failed: {what}")]
    Backend {
        /// What failed.
        what: String,
        /// The client's error.
        #[source]
        source: Option<BoxError>,
    },
}
