//! What was told to the broker counts once it has answered a later question.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::buffer::{DeliveryBuffer, Load};
use super::session::{Client, Session};
use crate::error;

/// How long the library's own task may take for what needs no broker, before it is taken to wait for us to read.
const STALL_TIMEOUT: Duration = Duration::from_millis(10);

/// How long a question to the broker waits before we read what has come meanwhile, which may stand before it.
const REQUEST_SLICE: Duration = Duration::from_millis(500);

/// How long after an answer nobody asks again where many settle.
const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// How long settlements wait for company, at first, while there is too much on the shelf.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The broker's view of a consumer. Another one is another subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    address: Option<String>,
    connected_since: Option<String>,
}

impl Identity {
    /// With the permits that the broker has left for the consumer, which can be negative.
    async fn of(consumer: &mut Client) -> Result<(Self, i64), pulsar::Error> {
        let stats = consumer.get_stats().await?.into_iter().next().unwrap_or_default();
        let permits = stats.available_permits().cast_signed();
        Ok((Self { address: stats.address, connected_since: stats.connected_since }, permits))
    }
}

impl Session {
    /// Sends a question whose answer nobody waits for, ahead of acknowledgements and the question after them.
    ///
    /// The library leaves Nagle's algorithm on: a small packet waits until the one before is known to have arrived, and a
    /// broker that has nothing to answer lets us know of that after 40 ms only. To an acknowledgement it answers nothing, to
    /// a question at once.
    pub(super) async fn prime_connection(&mut self) {
        let mut request = pin!(self.consumer.get_stats());
        // It first waits for the library's own task, then sends, and then waits for the broker.
        let mut is_sent = false;
        let sent = poll_fn(|context| match request.as_mut().poll(context) {
            Poll::Pending if !is_sent => {
                is_sent = true;
                Poll::Pending
            }
            Poll::Pending | Poll::Ready(_) => Poll::Ready(()),
        });
        // Else the library's task stands still: the barrier sees to that.
        let _ = timeout(STALL_TIMEOUT, sent).await;
    }

    /// Returns when the broker has read all that was told to it before, over the subscription that this session has.
    ///
    /// The library has one task for a consumer: what we tell and ask stands in line behind the messages that came before,
    /// and does not move on unless we read those. So they are read, also beyond what there is room for.
    pub(super) async fn barrier(&mut self, buffer: &DeliveryBuffer, within: Duration) -> Result<(), String> {
        let result = match timeout(within, self.round_trip(buffer)).await {
            Ok(result) => result,
            Err(_) => Err(format!("the broker did not answer within {within:?}")),
        };
        let errors = std::mem::take(&mut self.errors);
        // Of a subscription that has ended they say that, each in its way.
        if result.is_ok() {
            errors.iter().for_each(|reason| self.record_unreadable(reason));
        }
        result
    }

    async fn round_trip(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        loop {
            self.drain(buffer)?;
            // Answered by the library alone: it has come to the end of what stood before.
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
                Ok(Ok(_)) => return Err("the client subscribed anew by itself".to_owned()),
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => {}
            }
        }
    }

    /// Lays down all that is here.
    fn drain(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        while let Some(next) = self.consumer.next().now_or_never() {
            if let Err(error) = self.put(next, buffer)? {
                self.errors.push(error::reason(&error));
            }
        }
        Ok(())
    }
}

/// When the broker is told what is settled, or asked whether it is there.
///
/// It is told at once of what is settled alone. Where the last time was about more than one, and others are in hand, the
/// next has its time, in which settlements gather: nothing else is read until the broker has answered.
///
/// Each time brings messages that there may be no room for. While there are too many of them, the broker is told of so
/// many at once as the last time brought, or after a time that doubles with each such number on the shelf: so what is
/// held in memory stays within a few times of what is asked for, whoever is slow.
#[derive(Debug)]
pub(super) struct FlushSchedule {
    probe: Duration,
    /// So many on the shelf are none too many.
    max_ready: usize,
    /// How many messages came the last time.
    last_inflow: usize,
    min_inflow: usize,
    last: Instant,
    /// It was told of more than one settlement the last time.
    was_batched: bool,
}

impl FlushSchedule {
    pub(super) fn new(probe: Duration, prefetch: usize, permits: usize) -> Self {
        let (max_ready, last) = (prefetch + 2 * permits, Instant::now());
        Self { probe, max_ready, last_inflow: permits, min_inflow: permits, last, was_batched: false }
    }

    /// The broker was told of so many settlements, and has answered.
    pub(super) fn flushed(&mut self, last_inflow: usize, settlements: usize) {
        self.last = Instant::now();
        self.was_batched = settlements > 1;
        // Never less than what may come.
        self.last_inflow = last_inflow.max(self.min_inflow);
    }

    /// More is on the shelf than there is room for.
    pub(super) const fn is_overloaded(&self, load: &Load) -> bool {
        load.ready > self.max_ready
    }

    pub(super) fn due(&self, load: &Load) -> Instant {
        let excess = load.ready.saturating_sub(self.max_ready);
        // 2¹⁰ times is as good as never, and some such time it must be.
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
        assert_eq!(schedule.due(&load(200 + 3 * 50, 50, now)), now, "as many as the last time brought");
    }

    #[tokio::test(start_paused = true)]
    async fn settlements_gather_where_there_are_many() {
        let (mut schedule, began) = (FlushSchedule::new(PROBE, 100, 50), Instant::now());
        schedule.flushed(0, 2);
        assert_eq!(schedule.due(&load(0, 1, began)), began + MIN_FLUSH_INTERVAL);
        let later = began + MIN_FLUSH_INTERVAL * 2;
        assert_eq!(schedule.due(&load(0, 1, later)), later, "there was none for long");
        let last = Load { has_others: false, ..load(0, 1, began) };
        assert_eq!(schedule.due(&last), began, "nothing else is in hand");
        schedule.flushed(0, 1);
        assert_eq!(schedule.due(&load(0, 1, began)), began, "the last came alone");
    }

    /// The README's figures.
    #[tokio::test(start_paused = true)]
    async fn what_waits_beyond_the_prefetch_grows_ever_more_slowly() {
        let (prefetch, permits, began) = (200, 100, Instant::now());
        // What the library holds, and so what each sign of life brings.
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
