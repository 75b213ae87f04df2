//! Decides whether a partition may have another delivery.
//!
//! Any one partition may use the whole prefetch and memory budget. A delivery cannot be taken back, so while deliveries are
//! *stalled*, the partitions that have less than an equal share get theirs from a bounded reserve.
//!
//! The reserve of slots is in addition to the prefetch, because slots kept free would slow a single busy partition and shrink
//! batches.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::DeliveryBuffer;
use crate::source::partition::Usage;
use crate::source::topics::Partition;

/// A snapshot of the unsettled deliveries. Settlements can only make it too strict.
#[derive(Debug)]
pub(crate) struct Shares<'a> {
    buffer: &'a DeliveryBuffer,
    /// The partitions that have unsettled deliveries.
    holders: BTreeMap<Partition, Usage>,
    total: Usage,
    /// The bytes of the partition that has the most. One message can exceed the whole budget.
    max_bytes: usize,
    is_stalled: bool,
}

impl DeliveryBuffer {
    /// Takes a snapshot. If no slot is free, the next settlement wakes the polling thread.
    pub(crate) fn shares(&self) -> Shares<'_> {
        let (holders, total) = (BTreeMap::new(), Usage::default());
        let mut shares = Shares { buffer: self, holders, total, max_bytes: 0, is_stalled: false };
        let now = Instant::now();
        let mut state = self.state.lock();
        for (partition, tracked) in state.partitions.iter().filter(|(_, tracked)| tracked.usage().slots > 0) {
            shares.add(*partition, tracked.usage());
            shares.is_stalled |= tracked.has_stalled_key(now);
        }
        // An unordered message waits only for a free lane, which a reserve cannot provide, or for its retry.
        shares.is_stalled |= state.held.len() * 2 > shares.total.slots;
        state.starved |= shares.free_slots() == 0;
        shares
    }
}

impl Shares<'_> {
    pub(crate) fn add(&mut self, partition: Partition, usage: Usage) {
        let own = self.holders.entry(partition).or_default();
        for sum in [&mut *own, &mut self.total] {
            sum.slots += usage.slots;
            sum.bytes += usage.bytes;
        }
        self.max_bytes = self.max_bytes.max(own.bytes);
    }

    pub(crate) fn of(&self, partition: Partition) -> Usage {
        self.holders.get(&partition).copied().unwrap_or_default()
    }

    pub(super) const fn free_slots(&self) -> usize {
        self.buffer.prefetch.saturating_sub(self.total.slots)
    }

    /// Whether no partition may have another delivery. Room in the budget wakes the polling thread.
    pub(crate) fn is_full(&self) -> bool {
        !self.is_stalled && (self.free_slots() == 0 || self.buffer.budget.room() == 0)
    }

    pub(crate) fn admits(&self, partition: Partition) -> bool {
        if !self.is_stalled {
            return !self.is_full();
        }
        let (own, prefetch, half) = (self.of(partition), self.buffer.prefetch, self.buffer.budget.half());
        // Each partition takes only part of the remaining reserve, because its deliveries may stall too.
        let spare_slots = (2 * prefetch).saturating_sub(self.total.slots);
        let spare_bytes = half.max(self.max_bytes).saturating_add(half / 2).saturating_sub(self.total.bytes);
        let max_slots = spare_slots.min(prefetch / self.holders.len().max(1)).max(1);
        (self.free_slots() > 0 || own.slots < max_slots)
            && (self.buffer.budget.room() > 0 || own.bytes < spare_bytes / 4)
    }

    /// Whether the partition may have to wait long for its next delivery.
    pub(crate) fn is_blocked(&self, partition: Partition) -> bool {
        self.is_stalled && self.of(partition).slots > 0 && !self.admits(partition)
    }

    /// The bytes of the reserve that are in use. They are taken from the read-ahead's half of the budget.
    pub(crate) fn borrowed_bytes(&self) -> usize {
        let half = self.buffer.budget.half();
        self.total.bytes.saturating_sub(half.max(self.max_bytes)).min(half / 2)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use aftercommit_core::{Message, Redelivery};
    use tokio::time::advance;

    use super::*;
    use crate::source::partition::STALL_TIMEOUT;
    use crate::source::unparker::Unparkers;

    fn buffer(memory_budget: Option<usize>) -> DeliveryBuffer {
        DeliveryBuffer::new(100, Duration::MAX, 1000, memory_budget, Unparkers::default())
    }

    fn keyed(bytes: usize) -> Message {
        Message::new(vec![0; bytes]).with_key("key")
    }

    /// Assigns a partition, and returns how many copies of the message it is given.
    fn fill(buffer: &DeliveryBuffer, number: i32, message: &Message) -> usize {
        let partition = Partition::source(number);
        buffer.assign(partition);
        buffer.load(&buffer.unloaded()[0], None, Some(1000));
        for offset in (0..1000).take_while(|_| buffer.shares().admits(partition)) {
            buffer.put(partition, offset, message.clone());
        }
        buffer.shares().of(partition).slots
    }

    #[tokio::test(start_paused = true)]
    async fn every_other_partition_gets_slots_once_a_key_has_stalled() {
        let buffer = buffer(None);
        assert_eq!([0, 1].map(|number| fill(&buffer, number, &keyed(1))), [100, 0]);
        advance(STALL_TIMEOUT).await;
        assert!(buffer.shares().is_blocked(Partition::source(0)));
        let slots: Vec<_> = (2..11).map(|number| fill(&buffer, number, &keyed(1))).collect();
        assert_eq!(slots, [50, 25, 13, 6, 3, 2, 1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn reserve_closes_when_the_stalled_deliveries_are_settled() {
        let buffer = buffer(None);
        fill(&buffer, 0, &keyed(1));
        advance(STALL_TIMEOUT).await;
        for item in buffer.take_with(100, |item| item).await.unwrap() {
            buffer.settle(&item).unwrap();
        }
        buffer.put(Partition::source(0), 100, keyed(1));
        assert_eq!(buffer.shares().total.bytes, keyed(1).size());
        assert_eq!([1, 2].map(|number| fill(&buffer, number, &keyed(1))), [99, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn messages_without_a_key_open_the_reserve_only_as_waiting_retries() {
        let (buffer, message) = (buffer(None), Message::new("body"));
        fill(&buffer, 0, &message);
        advance(STALL_TIMEOUT).await;
        assert_eq!(fill(&buffer, 1, &message), 0);
        for item in buffer.take_with(100, |item| item).await.unwrap() {
            buffer.release(item, Redelivery::After(Duration::from_secs(60))).unwrap();
        }
        assert_eq!(fill(&buffer, 2, &message), 50);
    }

    #[tokio::test(start_paused = true)]
    async fn memory_reserve_is_a_quarter_of_the_budget() {
        let message = keyed(1000);
        let buffer = buffer(Some(32 * message.size()));
        assert_eq!(fill(&buffer, 0, &message), 16);
        advance(STALL_TIMEOUT).await;
        let slots: Vec<_> = (1..8).map(|number| fill(&buffer, number, &message)).collect();
        assert_eq!(slots, [2, 2, 1, 1, 1, 1, 0]);
        assert_eq!(buffer.shares().borrowed_bytes(), 8 * message.size());
    }

    #[tokio::test(start_paused = true)]
    async fn revoked_partition_holds_only_the_slots_that_are_in_flight() {
        let buffer = buffer(None);
        fill(&buffer, 0, &keyed(1));
        buffer.take_with(3, |mut item| item.deliver()).await.unwrap();
        buffer.revoke(&[Partition::source(0)]);
        assert_eq!(fill(&buffer, 1, &keyed(1)), 97);
    }
}
