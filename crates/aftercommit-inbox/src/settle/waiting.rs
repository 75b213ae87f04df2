//! Tracks the retries that wait in the client, where each occupies a prefetch slot and part of the memory budget.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_core::{Capabilities, Delay};
use tokio::time::Instant;

use crate::dispatch::Dispatch;
use crate::panic::lock;

/// Counts waiting retries, so that the health check can report a full prefetch.
#[derive(Debug)]
pub(crate) struct Waiting {
    capabilities: Capabilities,
    /// With the size of each message.
    due: Mutex<Vec<(Instant, usize)>>,
    /// Holds the deliveries of blocked keys, which occupy slots too.
    dispatch: Arc<Dispatch>,
}

impl Waiting {
    pub(crate) fn new(capabilities: &Capabilities, dispatch: Arc<Dispatch>) -> Self {
        Self { capabilities: *capabilities, due: Mutex::default(), dispatch }
    }

    pub(crate) fn released(&self, delay: Duration, bytes: usize) {
        // Delayed redeliveries that the broker holds occupy no slot.
        if matches!(self.capabilities.delay, Delay::Held { .. }) {
            let (mut due, now) = (lock(&self.due), Instant::now());
            // Bounds the list when health is never polled and the source does not flag redeliveries.
            due.retain(|(due, _)| *due > now);
            due.push((now + delay, bytes));
        }
    }

    /// Records a redelivery. It is most likely the earliest waiting retry, which may arrive early after a reconnect.
    pub(crate) fn redelivered(&self) {
        let mut due = lock(&self.due);
        if let Some((first, _)) = due.iter().enumerate().min_by_key(|(_, due)| **due) {
            due.swap_remove(first);
        }
    }

    /// Returns the health reason if waiting messages occupy every prefetch slot, or the memory budget's half for deliveries.
    pub(crate) fn full_reason(&self) -> Option<String> {
        let (prefetch, now) = (self.capabilities.prefetch, Instant::now());
        let scheduler = self.dispatch.lock();
        let ((blocked_deliveries, blocked_bytes), next_key) =
            (scheduler.holds().size(), scheduler.holds().next_due());
        let is_partitioned = scheduler.is_partitioned();
        drop(scheduler);
        let mut due = lock(&self.due);
        due.retain(|(due, _)| *due > now);
        let bytes = blocked_bytes + due.iter().map(|(_, bytes)| bytes).sum::<usize>();
        // A source may keep the last fifth for its other partitions.
        let usable = |limit: usize| if is_partitioned { limit - limit / 5 } else { limit };
        let full = match due.len() + blocked_deliveries {
            slots if slots >= prefetch => format!("all {prefetch} prefetch slots hold"),
            slots if slots >= usable(prefetch) => format!("{slots} of {prefetch} prefetch slots hold"),
            _ => format!(
                "the memory budget of {} bytes is used by",
                self.capabilities.memory_budget.filter(|budget| bytes >= usable(budget / 2))?
            ),
        };
        let effect = if is_partitioned { "a partition is blocked" } else { "no message can be received" };
        let behind = if blocked_deliveries > 0 { " or behind a blocked key" } else { "" };
        let next = due.iter().map(|(due, _)| *due).chain(next_key).min().map(|next| {
            let seconds = next.saturating_duration_since(now).as_secs() + 1;
            format!("; the next retry is due in {seconds} s")
        });
        let next = next.unwrap_or_default();
        Some(format!("{effect}: {full} messages waiting for a retry{behind}{next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn waiting(delay: Delay) -> Waiting {
        let mut capabilities = Capabilities::new("any", 2);
        (capabilities.delay, capabilities.memory_budget) = (delay, Some(100));
        Waiting::new(&capabilities, Arc::new(crate::testing::dispatch(1)))
    }

    #[tokio::test(start_paused = true)]
    async fn prefetch_full_of_retries_is_reported() {
        let waiting = waiting(Delay::Held { longest: MINUTE });
        waiting.released(MINUTE, 1);
        assert_eq!(waiting.full_reason(), None);
        waiting.released(MINUTE / 2, 1);
        let reason = waiting.full_reason().unwrap();
        assert!(reason.contains("all 2 prefetch slots") && reason.contains("31 s"), "{reason}");
        waiting.redelivered();
        assert_eq!(waiting.full_reason(), None, "one retry was redelivered");
        waiting.released(MINUTE / 2, 1);
        tokio::time::advance(MINUTE / 2).await;
        assert_eq!(waiting.full_reason(), None, "one retry is due");
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_partition_is_reported_although_slots_remain_for_others() {
        let dispatch = Arc::new(crate::testing::dispatch(1));
        let waiting = Waiting::new(&Capabilities::new("any", 10), Arc::clone(&dispatch));
        (0..8).for_each(|_| waiting.released(MINUTE, 1));
        assert_eq!(waiting.full_reason(), None);
        dispatch.push([crate::testing::delivery("1", None).with_partition(3)]);
        assert!(waiting.full_reason().unwrap().contains("a partition is blocked: 8 of 10"));
    }

    #[tokio::test(start_paused = true)]
    async fn memory_budget_full_of_retries_is_reported() {
        let waiting = waiting(Delay::Held { longest: MINUTE });
        waiting.released(MINUTE, 50);
        assert!(waiting.full_reason().unwrap().contains("memory budget of 100 bytes"));
    }

    #[tokio::test(start_paused = true)]
    async fn retries_held_by_the_broker_occupy_no_slot() {
        let waiting = waiting(Delay::Native { longest: MINUTE });
        (0..5).for_each(|_| waiting.released(MINUTE, 1));
        waiting.redelivered();
        assert_eq!(waiting.full_reason(), None);
    }
}
