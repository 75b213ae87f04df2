//! Counts what one instance has received and settled, which not every broker reports.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Acker, Capabilities, Delivery, HeaderValue, Order, Redelivered, Redelivery, SettleError, Settled,
};
use async_trait::async_trait;
use parking_lot::Mutex;

/// A source passes on what it has buffered well within this time, once nothing is unsettled.
const IDLE_TIME: Duration = Duration::from_millis(100);

pub(crate) struct Intake(Mutex<State>);

#[derive(Default)]
struct State {
    is_enabled: bool,
    counts: Counts,
    is_fifo: bool,
    /// Numbered in the order of receipt.
    unsettled: Numbers,
}

/// A set of mostly consecutive numbers, with one bit for each. It changes twice per message, so it has to stay in the CPU's cache.
#[derive(Default)]
struct Numbers(BTreeMap<u64, u64>);

impl Numbers {
    const PER_WORD: u64 = u64::BITS as u64;

    fn insert(&mut self, number: u64) {
        *self.0.entry(number / Self::PER_WORD).or_default() |= 1 << (number % Self::PER_WORD);
    }

    fn remove(&mut self, number: u64) {
        if let Entry::Occupied(mut word) = self.0.entry(number / Self::PER_WORD) {
            *word.get_mut() &= !(1 << (number % Self::PER_WORD));
            if *word.get() == 0 {
                word.remove();
            }
        }
    }

    fn first(&self) -> Option<u64> {
        self.0
            .first_key_value()
            .map(|(index, word)| index * Self::PER_WORD + u64::from(word.trailing_zeros()))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// The limit of what the source has taken from the broker and not yet passed on.
    pub(crate) prefetch: u64,
    pub(crate) received: u64,
    /// Those that left the queue after all older messages.
    pub(crate) received_in_order: u64,
    /// The first this many deliveries are settled or lost.
    pub(crate) settled: u64,
    /// Increases when deliveries may have returned to the broker unhandled.
    pub(crate) losses: u64,
    /// Whether neither the consumer nor its source holds a delivery.
    pub(crate) is_idle: bool,
}

impl Intake {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self(Mutex::new(State { is_enabled, ..State::default() }))
    }

    pub(crate) fn set_capabilities(&self, capabilities: &Capabilities) {
        let mut state = self.0.lock();
        state.counts.prefetch = capabilities.prefetch as u64;
        state.is_fifo = capabilities.order == Order::PerSource;
    }

    pub(crate) fn track(self: &Arc<Self>, deliveries: Vec<Delivery>) -> Vec<Delivery> {
        let State { is_enabled: true, counts, is_fifo, unsettled } = &mut *self.0.lock() else {
            return deliveries;
        };
        let track = |delivery: Delivery| {
            let has_priority =
                delivery.message.native.get("priority").and_then(HeaderValue::as_i64) > Some(0);
            let guard = Unsettled { intake: Arc::clone(self), number: counts.received, is_lost: true };
            unsettled.insert(guard.number);
            counts.received += 1;
            counts.received_in_order +=
                u64::from(*is_fifo && !has_priority && delivery.redelivered == Redelivered::No);
            delivery.map_acker(|acker| Box::new(Tracked { acker, guard }))
        };
        deliveries.into_iter().map(track).collect()
    }

    pub(crate) fn record_loss(&self) {
        self.0.lock().counts.losses += 1;
    }

    pub(crate) async fn counts(&self) -> Counts {
        let before = self.snapshot();
        if before.settled < before.received {
            return before;
        }
        tokio::time::sleep(IDLE_TIME).await;
        let after = self.snapshot();
        Counts { is_idle: after.received == before.received, ..after }
    }

    pub(crate) fn snapshot(&self) -> Counts {
        let State { counts, unsettled, .. } = &*self.0.lock();
        Counts { settled: unsettled.first().unwrap_or(counts.received), ..*counts }
    }
}

struct Unsettled {
    intake: Arc<Intake>,
    number: u64,
    is_lost: bool,
}

impl Unsettled {
    fn finish(mut self, is_lost: bool) {
        self.is_lost = is_lost;
    }
}

impl Drop for Unsettled {
    fn drop(&mut self) {
        let mut state = self.intake.0.lock();
        state.unsettled.remove(self.number);
        state.counts.losses += u64::from(self.is_lost);
    }
}

struct Tracked {
    acker: Box<dyn Acker>,
    guard: Unsettled,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Acker for Tracked {
    #[expect(clippy::disallowed_methods, reason = "a decorator only forwards the caller's ack")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let result = self.acker.ack().await;
        self.guard.finish(result.is_err());
        result
    }

    /// A delayed message had no inbox record a moment ago, and the retention exceeds its delay.
    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        let result = self.acker.give_back(when).await;
        self.guard.finish(result.is_err() || when == Redelivery::Now);
        result
    }

    fn is_lost(&self) -> bool {
        self.acker.is_lost()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom as _;

    use super::Numbers;

    #[test]
    fn first_returns_the_lowest_remaining_number() {
        for seed in 0..50 {
            let mut numbers = Numbers::default();
            let mut model = BTreeSet::from_iter(0..300);
            (0..300).for_each(|number| numbers.insert(number));
            let mut order = Vec::from_iter(0..300);
            order.shuffle(&mut StdRng::seed_from_u64(seed));
            for number in order {
                numbers.remove(number);
                model.remove(&number);
                assert_eq!(numbers.first(), model.first().copied(), "seed {seed}");
            }
        }
    }
}
