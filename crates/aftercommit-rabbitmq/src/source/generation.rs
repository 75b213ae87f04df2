//! The channel that deliveries arrived on, and which of them are unacknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lapin::Channel;
use lapin::options::BasicAckOptions;
use tokio::sync::{RwLock, RwLockReadGuard};

use super::in_flight::InFlightAcks;
use super::kept::Kept;

/// One generation of the subscription: the channel that deliveries arrived on. Once ended, it is never reused.
#[derive(Debug)]
pub(super) struct Generation {
    channel: Channel,
    /// The consumer's acknowledgements. Closed when the generation ends.
    pub(super) in_flight: InFlightAcks,
    has_acked: AtomicBool,
    received: AtomicU64,
    /// Acknowledgements wait while this is locked for writing.
    pub(super) ack_gate: RwLock<()>,
    /// Received and not acknowledged, by delivery tag. Only dead letters are kept here, for their rotation.
    unacked: Mutex<BTreeMap<u64, Option<Arc<Kept>>>>,
}

impl Generation {
    pub(super) fn new(channel: Channel) -> Self {
        Self {
            channel,
            in_flight: InFlightAcks::default(),
            has_acked: AtomicBool::new(false),
            received: AtomicU64::new(0),
            ack_gate: RwLock::new(()),
            unacked: Mutex::default(),
        }
    }

    /// Admits an acknowledgement by the consumer, for which a graceful close then waits. `None` if the generation has ended.
    pub(super) fn begin_ack(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.in_flight.begin().filter(|_| self.channel.status().connected())
    }

    /// Sends an acknowledgement. Not through lapin's acker, which returns `Ok(false)` instead of an error. A closed channel
    /// is never reopened under the same handle, so a tag cannot reach another delivery.
    pub(super) async fn ack(&self, tag: u64) -> Result<(), lapin::Error> {
        drop(self.ack_gate.read().await);
        self.has_acked.store(true, Ordering::Release);
        // First, because lapin sends the frame even if this call is cancelled, and the window must not look full then.
        self.unacked().remove(&tag);
        self.channel.basic_ack(tag, BasicAckOptions::default()).await
    }

    /// Records a delivery as unacknowledged.
    pub(super) fn record(&self, tag: u64, kept: Option<Arc<Kept>>) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.unacked().insert(tag, kept);
    }

    /// How many deliveries have arrived.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) fn has_acked(&self) -> bool {
        self.has_acked.load(Ordering::Acquire)
    }

    pub(super) fn unacked(&self) -> MutexGuard<'_, BTreeMap<u64, Option<Arc<Kept>>>> {
        self.unacked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) const fn channel(&self) -> &Channel {
        &self.channel
    }

    pub(super) fn is_ended(&self) -> bool {
        self.in_flight.is_closed() || !self.channel.status().connected()
    }
}
