//! What a source needs from the tables.

use std::time::Duration;

use aftercommit_core::{BoxError, Message};
use async_trait::async_trait;
use tokio::sync::watch;

/// Identifies one claim, and proves ownership of its leases.
pub type Token = [u8; 16];

/// The right to settle one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The message's place in its queue.
    pub position: i64,
    /// The claim that leased it.
    pub token: Token,
}

/// A request to lease the oldest messages that are ready.
#[derive(Debug)]
pub struct Claim {
    /// The token of the new leases. It begins with the storage's [`holder`](QueueStorage::holder), or else the reader.
    pub token: Token,
    /// If set, nothing is claimed while the queue is leased with a token that starts differently.
    pub reader: Option<[u8; 8]>,
    /// For an ordered source, the positions whose leases it renews.
    ///
    /// It claims only while the queue's unexpired leases are exactly these. If one of them has expired, the next renewal either keeps or
    /// loses them all. Its claim ends all of another source's leases or none, so that the other cannot resume with a gap. A delay does
    /// not count as a lease, because an early event is delayed to let its predecessor pass.
    pub held: Option<Vec<i64>>,
    /// The maximum number of messages.
    pub limit: usize,
    /// No further message is claimed once the bodies have this many bytes.
    pub bytes: Option<usize>,
    /// The duration of the leases.
    pub visibility: Duration,
}

/// A message that a [`Claim`] has leased.
#[derive(Debug)]
pub struct Claimed {
    /// Its place in the queue.
    pub position: i64,
    /// Whether it was claimed before.
    pub is_redelivery: bool,
    /// Its contents.
    pub message: Message,
}

/// The result of [`QueueStorage::poll`].
#[derive(Debug)]
pub enum Poll<T = Claimed> {
    /// The leased messages in the order of their positions. There are none if no message is ready, or the source must wait for a lease.
    Claimed(Vec<T>),
    /// The source has lost all of its leases.
    Lost,
    /// The queue does not exist.
    Missing,
    /// A read failed.
    NotRead(BoxError),
    /// A write failed.
    NotClaimed(BoxError),
}

/// One source's access to its queue. An expired lease counts as held until another claim ends it.
///
/// # Errors
/// A method fails if the tables cannot be used. A change may then have been committed.
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic, and may complete after its call was cancelled.
#[async_trait]
pub trait QueueStorage: Send + Sync {
    /// The broker's name.
    fn product(&self) -> &'static str;

    /// Changes whenever a message may have become ready. It is only a hint.
    fn changes(&self) -> watch::Receiver<u64>;

    /// The maximum interval between the polls of an idle queue.
    fn poll_interval(&self) -> Duration;

    /// The start of the next claim's token, if the storage can tell from it whether the source still runs.
    fn holder(&self) -> Option<[u8; 8]>;

    /// Leases messages. An idle queue costs only a read.
    async fn poll(&self, claim: Claim) -> Poll;

    /// Extends the leases, and returns those that were lost.
    async fn renew(&self, leases: Vec<Lease>, visibility: Duration) -> Result<Vec<Lease>, BoxError>;

    /// Deletes a message. Returns whether its lease was still held.
    async fn ack(&self, lease: Lease) -> Result<bool, BoxError>;

    /// Releases messages for redelivery, optionally after a delay. Returns whether all the leases were still held.
    async fn release(&self, leases: Vec<Lease>, after: Option<Duration>) -> Result<bool, BoxError>;

    /// Follows a source's last claim, and releases the messages that it has not settled.
    async fn close(&self, unsettled: Vec<Lease>) -> Result<(), BoxError>;

    /// Tests whether a write succeeds, without changing anything.
    async fn probe_write(&self) -> Result<(), BoxError>;

    /// Returns whether the queue exists. A source calls it at least twice a second, also while it does not poll.
    async fn check(&self) -> Result<bool, BoxError>;

    /// Counts the messages in the queue, in any state.
    async fn count(&self) -> Result<u64, BoxError>;
}

/// Converts a duration to the tables' unit.
#[must_use]
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
