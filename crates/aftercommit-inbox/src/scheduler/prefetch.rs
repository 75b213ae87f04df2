//! How much of the prefetch and of the memory budget is used by retries: those in [holds](super::holds), and those that the source delays.

use std::hash::BuildHasher as _;
use std::time::Duration;

use aftercommit_core::{Capabilities, Delay, Delivery, Message, Redelivered};
use tokio::time::Instant;

use super::amount::Amount;
use super::holds::Holds;

/// How long a released delivery is remembered after its delay. Its redelivery would otherwise be taken for that of another copy.
const MAX_LATENESS: Duration = Duration::from_secs(10);

pub(super) struct Prefetch {
    capabilities: Capabilities,
    /// Whether the source names the partitions of its deliveries.
    is_partitioned: bool,
    released: Vec<Released>,
}

/// A delivery that the source delays in the client.
struct Released {
    due: Instant,
    bytes: usize,
    fingerprint: u64,
}

/// Headers are left out, because a redelivery may change them.
fn fingerprint(message: &Message) -> u64 {
    foldhash::quality::FixedState::default().hash_one((&message.id, &message.body))
}

impl Prefetch {
    pub(super) const fn new(capabilities: Capabilities) -> Self {
        Self { capabilities, is_partitioned: false, released: Vec::new() }
    }

    pub(super) fn record_release(&mut self, delay: Duration, message: &Message, now: Instant) {
        // Delayed redeliveries that the broker holds occupy no slot.
        if matches!(self.capabilities.delay, Delay::Held { .. }) {
            self.released.retain(|it| it.due + MAX_LATENESS > now);
            self.released.push(Released {
                due: now + delay,
                bytes: message.size(),
                fingerprint: fingerprint(message),
            });
        }
    }

    /// A released retry arrives early after a reconnect.
    pub(super) fn record_delivery(&mut self, delivery: &Delivery) {
        self.is_partitioned |= delivery.partition_hash().is_some();
        if delivery.redelivered != Redelivered::Yes || self.released.is_empty() {
            return;
        }
        let fingerprint = fingerprint(&delivery.message);
        let copies = self.released.iter().enumerate().filter(|(_, it)| it.fingerprint == fingerprint);
        if let Some((index, _)) = copies.min_by_key(|(_, it)| it.due) {
            self.released.remove(index);
        }
    }

    fn used(&self, holds: &Holds, now: Instant) -> Amount {
        let released = self.released.iter().filter(|it| it.due > now);
        released.fold(holds.size(), |sum, it| sum.plus_one(it.bytes))
    }

    /// The part of the memory budget that is for deliveries.
    fn max_bytes(&self) -> usize {
        self.capabilities.memory_budget.unwrap_or(usize::MAX) / 2
    }

    /// Whether they use less than `1 / divisor` of what the source may deliver.
    pub(super) fn is_below(&self, divisor: usize, holds: &Holds, now: Instant) -> bool {
        let Amount { count, bytes } = self.used(holds, now);
        count * divisor < self.capabilities.prefetch && bytes * divisor < self.max_bytes()
    }

    /// The number and the size of the early events that fit beside them in half of what the source may deliver.
    pub(super) fn room_for_early(&self, holds: &Holds, now: Instant) -> Amount {
        let Amount { count, bytes } = self.used(holds, now);
        Amount {
            count: (self.capabilities.prefetch / 2).saturating_sub(count),
            bytes: (self.max_bytes() / 2).saturating_sub(bytes),
        }
    }

    /// Returns the health reason if they occupy every prefetch slot, or the memory budget's half for deliveries.
    pub(super) fn full_reason(&self, holds: &Holds, now: Instant) -> Option<String> {
        let Capabilities { prefetch, memory_budget, .. } = self.capabilities;
        // A source may keep the last fifth for its other partitions.
        let usable = |limit: usize| if self.is_partitioned { limit - limit / 5 } else { limit };
        let Amount { count: slots, bytes } = self.used(holds, now);
        let full = if slots >= prefetch {
            format!("all {prefetch} prefetch slots hold")
        } else if slots >= usable(prefetch) {
            format!("{slots} of {prefetch} prefetch slots hold")
        } else {
            let budget = memory_budget.filter(|_| bytes >= usable(self.max_bytes()))?;
            format!("the memory budget of {budget} bytes is used by")
        };
        let effect =
            if self.is_partitioned { "a partition is blocked" } else { "no message can be received" };
        let behind = if holds.size().count > 0 { " or behind a blocked key" } else { "" };
        let due = self.released.iter().map(|it| it.due).filter(|due| *due > now).chain(holds.next_due());
        let next = due.min().map(|due| format!("; the next retry is due in {} s", (due - now).as_secs() + 1));
        Some(format!("{effect}: {full} messages waiting for a retry{behind}{}", next.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Connection, delivery};

    const MINUTE: Duration = Duration::from_secs(60);

    fn sized(bytes: usize) -> Message {
        Message::new(vec![0; bytes - Message::default().size().min(bytes)])
    }

    fn redelivery(message: Message) -> Delivery {
        let mut delivery = Connection::default().deliver(message);
        delivery.redelivered = Redelivered::Yes;
        delivery
    }

    #[test]
    fn late_redelivery_frees_no_other_retrys_slot() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        let late = Message::new("late");
        prefetch.record_release(MINUTE, &late, now);
        let later = now + MINUTE * 2;
        prefetch.record_release(MINUTE, &Message::new("other"), later);
        prefetch.record_delivery(&redelivery(late));
        assert_eq!(prefetch.used(&holds, later).count, 1);
    }

    #[test]
    fn redelivery_frees_no_slot_of_another_copy() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        let message = Message::new("copied");
        prefetch.record_release(MINUTE * 5, &message, now);
        prefetch.record_release(MINUTE, &message, now);
        prefetch.record_release(MINUTE, &Message::new("other"), now + MINUTE);
        prefetch.record_delivery(&redelivery(message));
        assert_eq!(prefetch.used(&holds, now + MINUTE).count, 2);
    }

    fn prefetch(delay: Delay) -> (Prefetch, Holds, Instant) {
        let mut capabilities = Capabilities::new("any", 10);
        (capabilities.delay, capabilities.memory_budget) = (delay, Some(100));
        (Prefetch::new(capabilities), Holds::default(), Instant::now())
    }

    #[test]
    fn prefetch_full_of_retries_is_reported() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        (0..9).for_each(|_| prefetch.record_release(MINUTE, &sized(1), now));
        assert_eq!(prefetch.full_reason(&holds, now), None);
        prefetch.record_release(MINUTE / 2, &sized(1), now);
        let reason = prefetch.full_reason(&holds, now).unwrap();
        assert!(reason.contains("all 10 prefetch slots") && reason.contains("31 s"), "{reason}");
        assert_eq!(prefetch.full_reason(&holds, now + MINUTE / 2), None, "one retry is due");
        prefetch.record_delivery(&redelivery(sized(1)));
        assert_eq!(prefetch.full_reason(&holds, now), None, "one retry was redelivered");
    }

    #[test]
    fn blocked_partition_is_reported_although_slots_remain_for_others() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        (0..8).for_each(|_| prefetch.record_release(MINUTE, &sized(1), now));
        assert_eq!(prefetch.full_reason(&holds, now), None);
        prefetch.record_delivery(&delivery("1", None).with_partition(3));
        assert!(prefetch.full_reason(&holds, now).unwrap().contains("a partition is blocked: 8 of 10"));
    }

    #[test]
    fn memory_budget_full_of_retries_is_reported() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        prefetch.record_release(MINUTE, &sized(50), now);
        assert!(prefetch.full_reason(&holds, now).unwrap().contains("memory budget of 100 bytes"));
    }

    #[test]
    fn retries_reduce_the_room_for_early_events() {
        let (mut prefetch, holds, now) = prefetch(Delay::Held { longest: MINUTE });
        let room = [0, 1, 5].map(|retries| {
            (0..retries).for_each(|_| prefetch.record_release(MINUTE, &sized(10), now));
            let room = prefetch.room_for_early(&holds, now);
            (room.count, room.bytes)
        });
        assert_eq!(room, [(5, 25), (4, 15), (0, 0)]);
    }

    #[test]
    fn retries_held_by_the_broker_occupy_no_slot() {
        let (mut prefetch, holds, now) = prefetch(Delay::Native { longest: MINUTE });
        (0..20).for_each(|_| prefetch.record_release(MINUTE, &sized(1), now));
        assert_eq!(prefetch.used(&holds, now), Amount::default());
    }
}
