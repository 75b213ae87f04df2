//! Confirms acknowledgements. The broker has read them once it responds to a later request on the same connection.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::buffer::{DeliveryBuffer, Load};
use super::session::{Client, Session};
use crate::error;

/// How long the library's task may take for a local operation before it is assumed to be blocked on unread messages.
const STALL_TIMEOUT: Duration = Duration::from_millis(10);

/// How long to wait for the broker's response before draining new messages, which may be queued ahead of it.
const REQUEST_SLICE: Duration = Duration::from_millis(500);

/// The minimum interval between flushes while many deliveries are being settled.
const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// The initial time for which settlements are batched while the buffer is overloaded.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The broker's view of a consumer. It changes if the library has resubscribed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    address: Option<String>,
    connected_since: Option<String>,
}

impl Identity {
    /// Also returns the consumer's remaining permits at the broker, which can be negative.
    async fn of(consumer: &mut Client) -> Result<(Self, i64), pulsar::Error> {
        let stats = consumer.get_stats().await?.into_iter().next().unwrap_or_default();
        let permits = stats.available_permits().cast_signed();
        Ok((Self { address: stats.address, connected_since: stats.connected_since }, permits))
    }
}

impl Session {
    /// Sends a request without waiting for its response, ahead of the acknowledgements and the barrier.
    ///
    /// The library leaves Nagle's algorithm on, so a small packet waits for the TCP acknowledgement of the previous
    /// one. A broker with nothing to send delays that by 40 ms. It does not respond to an acknowledgement, but responds
    /// to a request immediately.
    pub(super) async fn prime_connection(&mut self) {
        let mut request = pin!(self.consumer.get_stats());
        // The future first waits for the library's task, then sends, and then waits for the broker.
        let mut is_sent = false;
        let sent = poll_fn(|context| match request.as_mut().poll(context) {
            Poll::Pending if !is_sent => {
                is_sent = true;
                Poll::Pending
            }
            Poll::Pending | Poll::Ready(_) => Poll::Ready(()),
        });
        // A timeout means that the library's task is blocked, which the barrier resolves.
        let _ = timeout(STALL_TIMEOUT, sent).await;
    }

    /// Returns once the broker has read everything sent so far on this session's subscription.
    ///
    /// The library runs one task per consumer. Commands queue behind the messages that arrived earlier and make no
    /// progress until those are read, so this reads them even if the buffer is full.
    pub(super) async fn barrier(&mut self, buffer: &DeliveryBuffer, within: Duration) -> Result<(), String> {
        let result = match timeout(within, self.round_trip(buffer)).await {
            Ok(result) => result,
            Err(_) => Err(format!("the broker did not respond within {within:?}")),
        };
        let errors = std::mem::take(&mut self.errors);
        // If the barrier failed, these errors only reflect the lost subscription.
        if result.is_ok() {
            errors.iter().for_each(|reason| self.record_unreadable(reason));
        }
        result
    }

    async fn round_trip(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        loop {
            self.drain(buffer)?;
            // The library handles this locally, so a response shows that its task has caught up.
            match timeout(STALL_TIMEOUT, self.consumer.connections()).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => continue,
            }
            match timeout(REQUEST_SLICE, Identity::of(&mut self.consumer)).await {
                Ok(Ok((identity, permits)))
                    if *self.identity.get_or_insert_with(|| identity.clone()) == identity =>
                {
                    self.record_permits(permits);
                    return Ok(());
                }
                Ok(Ok(_)) => return Err("the client library resubscribed implicitly".to_owned()),
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => {}
            }
        }
    }

    /// Buffers every message that has already arrived.
    fn drain(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        while let Some(next) = self.consumer.next().now_or_never() {
            if let Err(error) = self.put(next, buffer)? {
                self.errors.push(error::reason(&error));
            }
        }
        Ok(())
    }
}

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
    async fn what_is_settled_is_told_at_once_unless_there_is_too_much_on_the_shelf() {
        let (schedule, now) = (FlushSchedule::new(PROBE, 100, 50), Instant::now());
        assert_eq!(schedule.due(&load(200, 1, now)), now);
        assert_eq!(schedule.due(&load(201, 1, now)), now + BATCH_DELAY);
        assert_eq!(schedule.due(&load(200 + 3 * 50, 1, now)), now + BATCH_DELAY * 8);
        assert_eq!(schedule.due(&load(200 + 3 * 50, 50, now)), now, "as many as the last flush brought in");
    }

    #[tokio::test(start_paused = true)]
    async fn settlements_gather_where_there_are_many() {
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

    /// The figures in `docs/pulsar.md`.
    #[tokio::test(start_paused = true)]
    async fn what_waits_beyond_the_prefetch_grows_ever_more_slowly() {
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
    async fn a_silent_broker_is_asked_ever_less_often_where_each_time_brings_more() {
        let (mut schedule, now) = (FlushSchedule::new(PROBE, 10, 10), Instant::now());
        assert_eq!(schedule.due(&load(0, 0, now)), now + PROBE);
        schedule.flushed(1000, 0);
        assert_eq!(schedule.due(&load(999, 0, now)), now + PROBE);
        assert_eq!(schedule.due(&load(2500, 0, now)), now + PROBE * 4);
        assert_eq!(schedule.due(&load(2500, 1000, now)), now);
    }
}
