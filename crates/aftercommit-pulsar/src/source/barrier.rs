//! What was told to the broker counts once it has answered a later question.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::buffer::{Load, Shelf};
use super::session::{Client, Session};
use crate::error;

/// How long the library's own task may take for what needs no broker, before it is taken to wait for us to read.
const STUCK: Duration = Duration::from_millis(10);

/// How long a question to the broker waits before we read what has come meanwhile, which may stand before it.
const SLICE: Duration = Duration::from_millis(500);

/// How long after an answer nobody asks again where many settle.
const PACE: Duration = Duration::from_millis(20);

/// How long settlements wait for company, at first, while there is too much on the shelf.
const COMPANY: Duration = Duration::from_millis(100);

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
    pub(super) async fn nudge(&mut self) {
        let mut asking = pin!(self.consumer.get_stats());
        // It first waits for the library's own task, then sends, and then waits for the broker.
        let mut is_sent = false;
        let sent = poll_fn(|context| match asking.as_mut().poll(context) {
            Poll::Pending if !is_sent => {
                is_sent = true;
                Poll::Pending
            }
            Poll::Pending | Poll::Ready(_) => Poll::Ready(()),
        });
        // Else the library's task stands still: the barrier sees to that.
        let _ = timeout(STUCK, sent).await;
    }

    /// Returns when the broker has read all that was told to it before, over the subscription that this session has.
    ///
    /// The library has one task for a consumer: what we tell and ask stands in line behind the messages that came before,
    /// and does not move on unless we read those. So they are read, also beyond what there is room for.
    pub(super) async fn barrier(&mut self, shelf: &Shelf, within: Duration) -> Result<(), String> {
        let answered = match timeout(within, self.answered(shelf)).await {
            Ok(answered) => answered,
            Err(_) => Err(format!("the broker did not answer within {within:?}")),
        };
        let errors = std::mem::take(&mut self.errors);
        // Of a subscription that has ended they say that, each in its way.
        if answered.is_ok() {
            errors.iter().for_each(|reason| self.note_unreadable(reason));
        }
        answered
    }

    async fn answered(&mut self, shelf: &Shelf) -> Result<(), String> {
        loop {
            self.drain(shelf)?;
            // Answered by the library alone: it has come to the end of what stood before.
            match timeout(STUCK, self.consumer.connections()).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => continue,
            }
            match timeout(SLICE, Identity::of(&mut self.consumer)).await {
                Ok(Ok((identity, permits)))
                    if *self.identity.get_or_insert_with(|| identity.clone()) == identity =>
                {
                    self.note_permits(permits);
                    return Ok(());
                }
                Ok(Ok(_)) => return Err("the client subscribed anew by itself".to_owned()),
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => {}
            }
        }
    }

    /// Lays down all that is here.
    fn drain(&mut self, shelf: &Shelf) -> Result<(), String> {
        while let Some(next) = self.consumer.next().now_or_never() {
            if let Err(error) = self.put(next, shelf)? {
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
pub(super) struct Patience {
    probe: Duration,
    /// So many on the shelf are none too many.
    most: usize,
    /// How many messages came the last time.
    brought: usize,
    least: usize,
    last: Instant,
    /// It was told of more than one settlement the last time.
    was_shared: bool,
}

impl Patience {
    pub(super) fn new(probe: Duration, prefetch: usize, permits: usize) -> Self {
        let (most, last) = (prefetch + 2 * permits, Instant::now());
        Self { probe, most, brought: permits, least: permits, last, was_shared: false }
    }

    /// The broker was told of so many settlements, and has answered.
    pub(super) fn flushed(&mut self, brought: usize, settlements: usize) {
        self.last = Instant::now();
        self.was_shared = settlements > 1;
        // Never less than what may come.
        self.brought = brought.max(self.least);
    }

    /// More is on the shelf than there is room for.
    pub(super) const fn is_pressed(&self, load: &Load) -> bool {
        load.ready > self.most
    }

    pub(super) fn due(&self, load: &Load) -> Instant {
        let beyond = load.ready.saturating_sub(self.most);
        // 2¹⁰ times is as good as never, and some such time it must be.
        let longer = 1 << (beyond / self.brought).min(10);
        match load.since {
            Some(since) if beyond == 0 && self.was_shared && load.has_others => since.max(self.last + PACE),
            Some(since) if beyond == 0 || load.settled >= self.brought => since,
            Some(since) => since + COMPANY * longer,
            None => self.last + self.probe * longer,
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
        let (patience, now) = (Patience::new(PROBE, 100, 50), Instant::now());
        assert_eq!(patience.due(&load(200, 1, now)), now);
        assert_eq!(patience.due(&load(201, 1, now)), now + COMPANY);
        assert_eq!(patience.due(&load(200 + 3 * 50, 1, now)), now + COMPANY * 8);
        assert_eq!(patience.due(&load(200 + 3 * 50, 50, now)), now, "as many as the last time brought");
    }

    #[tokio::test(start_paused = true)]
    async fn settlements_gather_where_there_are_many() {
        let (mut patience, began) = (Patience::new(PROBE, 100, 50), Instant::now());
        patience.flushed(0, 2);
        assert_eq!(patience.due(&load(0, 1, began)), began + PACE);
        let later = began + PACE * 2;
        assert_eq!(patience.due(&load(0, 1, later)), later, "there was none for long");
        let last = Load { has_others: false, ..load(0, 1, began) };
        assert_eq!(patience.due(&last), began, "nothing else is in hand");
        patience.flushed(0, 1);
        assert_eq!(patience.due(&load(0, 1, began)), began, "the last came alone");
    }

    /// The README's figures.
    #[tokio::test(start_paused = true)]
    async fn what_waits_beyond_the_prefetch_grows_ever_more_slowly() {
        let (prefetch, permits, began) = (200, 100, Instant::now());
        // What the library holds, and so what each sign of life brings.
        let full = 2 * permits + 2;
        let (mut patience, mut ready) = (Patience::new(PROBE, prefetch, permits), 0);
        for (seconds, most) in [(10, 1050), (60, 1500), (3600, 2700)] {
            loop {
                let due = patience.due(&Load { has_room: false, ..load(ready, 0, began) });
                if due > began + Duration::from_secs(seconds) {
                    break;
                }
                sleep_until(due).await;
                ready += full;
                patience.flushed(full, 0);
            }
            assert!(ready + full < most, "{} wait after {seconds} seconds", ready + full);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_broker_is_asked_ever_less_often_where_each_time_brings_more() {
        let (mut patience, now) = (Patience::new(PROBE, 10, 10), Instant::now());
        assert_eq!(patience.due(&load(0, 0, now)), now + PROBE);
        patience.flushed(1000, 0);
        assert_eq!(patience.due(&load(999, 0, now)), now + PROBE);
        assert_eq!(patience.due(&load(2500, 0, now)), now + PROBE * 4);
        assert_eq!(patience.due(&load(2500, 1000, now)), now);
    }
}
