//! One topic on one broker: the state that its polls and leases share.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::acks::Acks;
use super::shared::Shared;
use crate::client::Member;

#[derive(Debug)]
pub(super) struct Feed {
    pub(super) shared: Arc<Shared>,
    /// The topic's name in the subscription.
    pub(super) name: String,
    /// Topic and broker, for health reasons.
    pub(super) place: String,
    pub(super) member: Arc<Member>,
    pub(super) acks: Acks,
    /// The number of the topic's readable queues on all brokers.
    pub(super) queues: Arc<AtomicUsize>,
    /// Gets a permit whenever an acknowledgement has unblocked a queue of an orderly group. One request can unblock several.
    pub(super) unblocked: Semaphore,
    /// Cancelled when the source is dropped or the topic is no longer on this broker, which ends its leases.
    pub(super) removed: CancellationToken,
}
