//! Scans a dead-letter source, and detects its end.

use std::collections::VecDeque;
use std::time::Duration;

use aftercommit_core::{Backlog, Capabilities, Delivery, Signal, Source};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};

use super::error::LettersError;
use super::filter::Filter;
use super::letter::Letter;

const BATCH: usize = 100;
/// The interval between checks that the source is subscribed.
const TICK: Duration = Duration::from_millis(20);
/// Multiplies the idle timeout before the first dead letter.
const FIRST_TIMEOUT_FACTOR: u32 = 3;
/// How long the source may stay unsubscribed, or deliver nothing although dead letters remain. A broker may reserve
/// them that long for a reader that has died.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason that a scan of dead letters ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// The [idle timeout](super::DeadLetters::silence) expired, and the broker reports no more. Every dead letter was
    /// read, except those that another reader holds.
    Silence,
    /// The limit of the [`Filter`] was reached. More may remain.
    Limit,
    /// The [maximum number of skipped dead letters](super::DeadLetters::look_at) was reached. More may remain.
    Full,
}

pub(super) struct Reader {
    source: Box<dyn Source>,
    filter: Filter,
    idle_timeout: Duration,
    received: VecDeque<Delivery>,
    /// The number of deliveries received and not settled.
    unsettled: usize,
    found: usize,
    has_begun: bool,
    end: Option<End>,
}

impl Reader {
    pub(super) fn new(source: Box<dyn Source>, filter: Filter, idle_timeout: Duration) -> Self {
        let received = VecDeque::new();
        Self { source, filter, idle_timeout, received, unsettled: 0, found: 0, has_begun: false, end: None }
    }

    pub(super) fn capabilities(&self) -> Capabilities {
        self.source.capabilities()
    }

    /// Returns the next dead letter, whether or not it matches the filter. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>, LettersError> {
        loop {
            if self.end.is_none() && self.filter.is_reached(self.found) {
                self.end = Some(End::Limit);
            }
            if self.end.is_some() {
                return Ok(None);
            }
            if let Some(delivery) = self.received.pop_front() {
                return Ok(Some(delivery));
            }
            self.receive().await?;
        }
    }

    /// Returns the diagnostics if the filter matches, and counts the match against the limit.
    pub(super) fn select(&mut self, delivery: &Delivery) -> Option<Letter> {
        let letter = Letter::of(&delivery.message);
        let is_match = self.filter.matches(&letter, OffsetDateTime::now_utc());
        self.found += usize::from(is_match);
        is_match.then_some(letter)
    }

    /// Records that a delivery was settled.
    pub(super) const fn settled(&mut self) {
        self.unsettled = self.unsettled.saturating_sub(1);
    }

    /// Ends the scan because no more deliveries can be held.
    pub(super) const fn mark_full(&mut self) {
        self.end = Some(End::Full);
    }

    pub(super) const fn end(&self) -> Option<End> {
        self.end
    }

    pub(super) async fn close(self) -> Result<(), LettersError> {
        Ok(self.source.close().await?)
    }

    async fn receive(&mut self) -> Result<(), LettersError> {
        // With a full prefetch, `recv` would wait for ever.
        if self.unsettled >= self.capabilities().prefetch {
            self.mark_full();
            return Ok(());
        }
        let health = self.source.health();
        let idle_timeout = if self.has_begun {
            self.idle_timeout
        } else {
            self.idle_timeout.saturating_mul(FIRST_TIMEOUT_FACTOR)
        };
        let since = Instant::now();
        loop {
            tokio::select! {
                biased;
                batch = self.source.recv(BATCH) => {
                    self.received.extend(batch?);
                    self.unsettled += self.received.len();
                    self.has_begun = true;
                    return Ok(());
                }
                waited = wait_idle(&health, idle_timeout) => waited.map_err(|reason| LettersError::Away { reason })?,
            }
            // A throttled broker is idle too, so the timeout decides only where the broker cannot be asked.
            let idle = since.elapsed();
            let backlog =
                timeout(STALL_TIMEOUT, self.source.backlog()).await.map_err(|_| LettersError::Away {
                    reason: format!("the broker did not report its backlog within {STALL_TIMEOUT:?}"),
                })?;
            if backlog? != Backlog::Remaining {
                self.end = Some(End::Silence);
                return Ok(());
            }
            if idle >= STALL_TIMEOUT {
                return Err(LettersError::Stalled { idle });
            }
        }
    }
}

/// Waits until the source has been subscribed for `idle_timeout` without a break. Fails if it stays unsubscribed.
async fn wait_idle(health: &Signal, idle_timeout: Duration) -> Result<(), String> {
    // Counts ticks instead of elapsed time, so that the timeout stretches on an overloaded machine.
    let (mut up, mut down) = (Duration::ZERO, Duration::ZERO);
    loop {
        sleep(TICK).await;
        match health.reason() {
            None => (up, down) = (up + TICK, Duration::ZERO),
            Some(reason) if down >= STALL_TIMEOUT => return Err(reason),
            Some(_) => (up, down) = (Duration::ZERO, down + TICK),
        }
        if up >= idle_timeout && down.is_zero() {
            return Ok(());
        }
    }
}
