use std::time::Duration;

use tokio::time::Instant;

use super::buffer::Load;

/// The minimum interval between flushes while many deliveries are being settled.
const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// The initial time for which settlements are batched while the buffer is overloaded.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// Decides when to flush settlements to the broker, or to probe it if there are none.
///
/// A lone settlement is flushed immediately. If the last flush had several and more deliveries are in flight, the next
/// one waits briefly to collect a batch, because nothing else is read until the broker responds.
///
/// Each flush drains messages for which there may be no room. While the buffer is overloaded, a flush waits for as many
/// settlements as the last one brought in messages, or for a delay that doubles with each such number of excess
/// messages. This keeps memory within a small multiple of the prefetch, however slow the handler is.
#[derive(Debug)]
pub(super) struct FlushSchedule {
    probe: Duration,
    /// The buffer is overloaded above this many ready messages.
    max_ready: usize,
    /// How many messages arrived during the last flush.
    last_inflow: usize,
    min_inflow: usize,
    last: Instant,
    /// Whether the last flush had more than one settlement.
    was_batched: bool,
}

impl FlushSchedule {
    pub(super) fn new(probe: Duration, prefetch: usize, permits: usize) -> Self {
        let (max_ready, last) = (prefetch + 2 * permits, Instant::now());
        Self { probe, max_ready, last_inflow: permits, min_inflow: permits, last, was_batched: false }
    }

    /// Records a completed flush.
    pub(super) fn flushed(&mut self, last_inflow: usize, settlements: usize) {
        self.last = Instant::now();
        self.was_batched = settlements > 1;
        // The next flush can bring in at least the permits.
        self.last_inflow = last_inflow.max(self.min_inflow);
    }

    pub(super) const fn is_overloaded(&self, load: &Load) -> bool {
        load.ready > self.max_ready
    }

    pub(super) fn due(&self, load: &Load) -> Instant {
        let excess = load.ready.saturating_sub(self.max_ready);
        // The factor needs some cap, and 2¹⁰ is effectively never.
        let factor = 1 << (excess / self.last_inflow).min(10);
        match load.since {
            Some(since) if excess == 0 && self.was_batched && load.has_others => {
                since.max(self.last + MIN_FLUSH_INTERVAL)
            }
            Some(since) if excess == 0 || load.settled >= self.last_inflow => since,
            Some(since) => since + BATCH_DELAY * factor,
            None => self.last + self.probe * factor,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep_until;

    use super::*;

    const PROBE: Duration = Duration::from_secs(2);

    fn load(ready: usize, settled: usize, since: Instant) -> Load {
        Load { ready, settled, since: (settled > 0).then_some(since), has_others: true, has_room: true }
    }

    #[tokio::test(start_paused = true)]
    async fn settlements_are_flushed_immediately_unless_the_buffer_is_overloaded() {
        let (schedule, now) = (FlushSchedule::new(PROBE, 100, 50), Instant::now());
        assert_eq!(schedule.due(&load(200, 1, now)), now);
        assert_eq!(schedule.due(&load(201, 1, now)), now + BATCH_DELAY);
        assert_eq!(schedule.due(&load(200 + 3 * 50, 1, now)), now + BATCH_DELAY * 8);
        assert_eq!(schedule.due(&load(200 + 3 * 50, 50, now)), now, "as many as the last flush brought in");
    }

    #[tokio::test(start_paused = true)]
    async fn settlements_are_batched_while_many_are_in_flight() {
        let (mut schedule, began) = (FlushSchedule::new(PROBE, 100, 50), Instant::now());
        schedule.flushed(0, 2);
        assert_eq!(schedule.due(&load(0, 1, began)), began + MIN_FLUSH_INTERVAL);
        let later = began + MIN_FLUSH_INTERVAL * 2;
        assert_eq!(schedule.due(&load(0, 1, later)), later, "the last flush was long ago");
        let last = Load { has_others: false, ..load(0, 1, began) };
        assert_eq!(schedule.due(&last), began, "nothing else is in flight");
        schedule.flushed(0, 1);
        assert_eq!(schedule.due(&load(0, 1, began)), began, "the last flush had one settlement");
    }

    /// The figures in `docs/reference/pulsar.md`.
    #[tokio::test(start_paused = true)]
    async fn excess_over_the_prefetch_grows_logarithmically() {
        let (prefetch, permits, began) = (200, 100, Instant::now());
        // What the library buffers, and therefore what each probe drains.
        let full = 2 * permits + 2;
        let (mut schedule, mut ready) = (FlushSchedule::new(PROBE, prefetch, permits), 0);
        for (seconds, max_ready) in [(10, 1050), (60, 1500), (3600, 2700)] {
            loop {
                let due = schedule.due(&Load { has_room: false, ..load(ready, 0, began) });
                if due > began + Duration::from_secs(seconds) {
                    break;
                }
                sleep_until(due).await;
                ready += full;
                schedule.flushed(full, 0);
            }
            assert!(ready + full < max_ready, "{} wait after {seconds} seconds", ready + full);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn probe_interval_grows_while_the_buffer_is_overloaded() {
        let (mut schedule, now) = (FlushSchedule::new(PROBE, 10, 10), Instant::now());
        assert_eq!(schedule.due(&load(0, 0, now)), now + PROBE);
        schedule.flushed(1000, 0);
        assert_eq!(schedule.due(&load(999, 0, now)), now + PROBE);
        assert_eq!(schedule.due(&load(2500, 0, now)), now + PROBE * 4);
        assert_eq!(schedule.due(&load(2500, 1000, now)), now);
    }
}
