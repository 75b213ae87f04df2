//! Buffers deliveries for `recv`, both new ones and those released for redelivery.
//!
//! Released deliveries stay here, because requeueing counts against a quorum queue's delivery limit.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Waiting;
use aftercommit_core::driver::budget::{Budget, Buffered};
use aftercommit_core::{Message, Redelivered, Redelivery, Settled, SourceError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::generation::Generation;

/// A delivery with the tag and generation needed to settle it.
#[derive(Debug)]
pub(super) struct Item {
    message: Buffered,
    pub(super) redelivered: Redelivered,
    tag: u64,
    generation: Arc<Generation>,
    pub(super) is_near_limit: bool,
}

impl Item {
    pub(super) fn new(message: Buffered, redelivered: bool, tag: u64, generation: Arc<Generation>) -> Self {
        let redelivered = if redelivered { Redelivered::Yes } else { Redelivered::No };
        Self { message, redelivered, tag, generation, is_near_limit: false }
    }

    /// The message, possibly without its body.
    pub(super) fn envelope(&self) -> &Message {
        self.message.envelope()
    }

    pub(super) fn load(&mut self) -> Result<Arc<Message>, SourceError> {
        self.message.load()
    }

    pub(super) const fn generation(&self) -> &Arc<Generation> {
        &self.generation
    }

    pub(super) const fn tag(&self) -> u64 {
        self.tag
    }
}

/// The deliveries that wait for `recv`. All are unacknowledged, so the prefetch bounds their number.
#[derive(Debug)]
pub(super) struct DeliveryBuffer {
    longest: Duration,
    waiting: Mutex<Waiting<Item, Instant>>,
    changed: Arc<Notify>,
    budget: Budget,
}

impl DeliveryBuffer {
    pub(super) fn new(longest: Duration, memory_budget: Option<usize>) -> Self {
        let changed = Arc::new(Notify::new());
        let on_room = Arc::clone(&changed);
        let budget = Budget::new(memory_budget, move || on_room.notify_one());
        Self { longest, waiting: Mutex::default(), changed, budget }
    }

    pub(super) const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The maximum delay for which a released delivery is held.
    pub(super) const fn longest(&self) -> Duration {
        self.longest
    }

    pub(super) fn put(&self, item: Item) {
        self.waiting.lock().put(item);
        self.changed.notify_one();
    }

    /// Whether no delivery is ready to be taken.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().ready() == 0
    }

    /// Releases a delivery for redelivery from this buffer. Fails if its generation has ended.
    pub(super) fn release(&self, mut item: Item, when: Redelivery) -> Result<Settled, ()> {
        let mut waiting = self.waiting.lock();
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
        let mut waiting = self.waiting.lock();
        generation.in_flight.close();
        *waiting = Waiting::default();
    }

    /// Waits for deliveries. Cancel safe: nothing is removed before it returns.
    pub(super) async fn take(&self, max: usize) -> Vec<Item> {
        loop {
            let taken =
                self.waiting.lock().take_admitted(max, max, Instant::now(), |item| item.message.admit());
            let due = match taken {
                Ok(items) => return items,
                Err(due) => due,
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }
}
