//! Buffers deliveries for `recv`, both new ones and those released for redelivery.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::budget::{Budget, Buffered};
use aftercommit_core::delivery::NearDeliveryLimit;
use aftercommit_core::{Delivery, Message, Redelivered, Redelivery, Settled, SourceError, Waiting};
use lapin::Channel;
use lapin::options::BasicAckOptions;
use tokio::sync::{Notify, RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep_until};

use super::delivery_limit::Kept;
use super::in_flight::InFlightAcks;
use crate::acker::RabbitAcker;

/// One generation of the subscription: the channel that deliveries arrived on. Once ended, it is never reused.
#[derive(Debug)]
pub(crate) struct Generation {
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
    pub(crate) fn begin_ack(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.in_flight.begin().filter(|_| self.channel.status().connected())
    }

    /// Sends an acknowledgement. Not through lapin's acker, which returns `Ok(false)` instead of an error. A closed channel
    /// is never reopened under the same handle, so a tag cannot reach another delivery.
    pub(crate) async fn ack(&self, tag: u64) -> Result<(), lapin::Error> {
        drop(self.ack_gate.read().await);
        self.has_acked.store(true, Ordering::Release);
        // First, because lapin sends the frame even if this call is cancelled, and the window must not look full then.
        self.unacked().remove(&tag);
        self.channel.basic_ack(tag, BasicAckOptions::default()).await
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

    pub(crate) const fn channel(&self) -> &Channel {
        &self.channel
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.in_flight.is_closed() || !self.channel.status().connected()
    }
}

/// A delivery with the tag and generation needed to settle it.
#[derive(Debug)]
pub(crate) struct Item {
    message: Buffered,
    redelivered: Redelivered,
    tag: u64,
    generation: Arc<Generation>,
    pub(super) is_near_limit: bool,
}

impl Item {
    pub(super) fn new(message: Buffered, redelivered: bool, tag: u64, generation: Arc<Generation>) -> Self {
        let redelivered = if redelivered { Redelivered::Yes } else { Redelivered::No };
        generation.received.fetch_add(1, Ordering::Relaxed);
        generation.unacked().insert(tag, None);
        Self { message, redelivered, tag, generation, is_near_limit: false }
    }

    /// The message, possibly without its body.
    pub(super) fn envelope(&self) -> &Message {
        self.message.envelope()
    }

    pub(super) fn load(&mut self) -> Result<Arc<Message>, SourceError> {
        self.message.load()
    }

    pub(crate) fn generation(&self) -> &Generation {
        &self.generation
    }

    pub(crate) const fn tag(&self) -> u64 {
        self.tag
    }

    pub(super) fn into_delivery(mut self, buffer: &Arc<DeliveryBuffer>) -> Result<Delivery, SourceError> {
        let (message, redelivered, is_near_limit) = (self.load()?, self.redelivered, self.is_near_limit);
        let delivery =
            Delivery::new(message, redelivered, Box::new(RabbitAcker::new(self, Arc::clone(buffer))));
        Ok(if is_near_limit { delivery.with_context(NearDeliveryLimit::default()) } else { delivery })
    }
}

/// The deliveries that wait for `recv`. All are unacknowledged, so the prefetch bounds their number.
#[derive(Debug)]
pub(crate) struct DeliveryBuffer {
    longest: Duration,
    waiting: Mutex<Waiting<Item, Instant>>,
    changed: Arc<Notify>,
    budget: Budget,
}

impl DeliveryBuffer {
    pub(crate) fn new(longest: Duration, memory_budget: Option<usize>) -> Self {
        let changed = Arc::new(Notify::new());
        let on_room = Arc::clone(&changed);
        let budget = Budget::new(memory_budget, move || on_room.notify_one());
        Self { longest, waiting: Mutex::default(), changed, budget }
    }

    pub(super) const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The maximum delay for which a released delivery is held.
    pub(crate) const fn longest(&self) -> Duration {
        self.longest
    }

    pub(super) fn put(&self, item: Item) {
        self.lock().put(item);
        self.changed.notify_one();
    }

    /// Whether no delivery is ready to be taken.
    pub(super) fn is_empty(&self) -> bool {
        self.lock().ready() == 0
    }

    /// Releases a delivery for redelivery from this buffer. Fails if its generation has ended.
    pub(crate) fn give_back(&self, mut item: Item, when: Redelivery) -> Result<Settled, ()> {
        let mut waiting = self.lock();
        // Checked under the lock, because `end` clears the buffer under it.
        if item.generation.is_ended() {
            return Err(());
        }
        let delay = match when {
            Redelivery::Now => Duration::ZERO,
            Redelivery::After(delay) => delay,
        };
        // The consumer has seen it now, whatever the broker's flag was.
        item.redelivered = Redelivered::Yes;
        waiting.hold(item, Instant::now() + delay);
        drop(waiting);
        self.changed.notify_one();
        Ok(Settled::Staged)
    }

    /// Ends a generation. Its buffered deliveries are dropped and its outstanding ackers become lost.
    pub(super) fn end(&self, generation: &Generation) {
        let mut waiting = self.lock();
        generation.in_flight.close();
        *waiting = Waiting::default();
    }

    /// Waits for deliveries. Cancel safe: nothing is removed before it returns.
    pub(super) async fn take(&self, max: usize) -> Vec<Item> {
        loop {
            let due = match self.lock().take_admitted(max, max, Instant::now(), |item| item.message.admit()) {
                Ok(items) => return items,
                Err(due) => due,
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting<Item, Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
