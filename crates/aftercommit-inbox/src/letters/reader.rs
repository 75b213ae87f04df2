//! Reading a source that has no end to its end.

use std::collections::VecDeque;
use std::time::Duration;

use aftercommit_core::{Backlog, Capabilities, Delivery, Signal, Source};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};

use super::error::LettersError;
use super::filter::Filter;
use super::letter::Letter;

const BATCH: usize = 100;
/// Between two looks at whether the source is subscribed.
const TICK: Duration = Duration::from_millis(20);
/// How much longer than between two letters nothing may come before the first.
const FIRST_TIMEOUT_FACTOR: u32 = 3;
/// For how long the source may not be subscribed, or deliver nothing although letters remain. A broker may keep letters as long
/// for a reader that has died.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Why there are no more letters to look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// Nothing came for a while ([`DeadLetters::silence`](super::DeadLetters::silence)), and the broker reports no more: these
    /// were all, except those that another reader holds.
    Silence,
    /// As many were there as the [`Filter`](super::Filter) allows. There may be more.
    Limit,
    /// As many are left where they are as may be ([`DeadLetters::look_at`](super::DeadLetters::look_at)). There may be more.
    Full,
}

pub(super) struct Reader {
    source: Box<dyn Source>,
    filter: Filter,
    idle_timeout: Duration,
    received: VecDeque<Delivery>,
    /// Received and not settled, wherever they are.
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

    /// The next letter, whether it is meant or not. Cancel safe.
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

    /// What is known of a letter, if the filter means it; then it counts against the limit.
    pub(super) fn select(&mut self, delivery: &Delivery) -> Option<Letter> {
        let letter = Letter::of(&delivery.message);
        let is_match = self.filter.matches(&letter, OffsetDateTime::now_utc());
        self.found += usize::from(is_match);
        is_match.then_some(letter)
    }

    /// One that was received is no longer open.
    pub(super) const fn settled(&mut self) {
        self.unsettled = self.unsettled.saturating_sub(1);
    }

    /// No more may be held than already is.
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
        // The source would wait for room.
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
                    reason: format!("the broker did not say within {STALL_TIMEOUT:?} whether more remain"),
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

/// Ready after the source was subscribed for so long in one piece. An error if it is not subscribed at all.
async fn wait_idle(health: &Signal, idle_timeout: Duration) -> Result<(), String> {
    // Ticks are counted, not time: where everything takes longer, this does.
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
