//! Reading a source that has no end to its end.

use std::collections::VecDeque;
use std::time::Duration;

use aftercommit_core::{Backlog, Capabilities, Delivery, Signal, Source};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};

use super::end::End;
use super::error::LettersError;
use super::filter::Filter;
use super::letter::Letter;

const BATCH: usize = 100;
/// Between two looks at whether the source is subscribed.
const TICK: Duration = Duration::from_millis(20);
/// How much longer than between two letters nothing may come before the first.
const FIRST: u32 = 3;
/// For how long the source may not be subscribed, or deliver nothing although letters remain. A broker may keep letters as long
/// for a reader that has died.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Reader {
    source: Box<dyn Source>,
    filter: Filter,
    silence: Duration,
    received: VecDeque<Delivery>,
    /// Received and not settled, wherever they are.
    open: usize,
    found: usize,
    has_begun: bool,
    end: Option<End>,
}

impl Reader {
    pub(super) fn new(source: Box<dyn Source>, filter: Filter, silence: Duration) -> Self {
        let received = VecDeque::new();
        Self { source, filter, silence, received, open: 0, found: 0, has_begun: false, end: None }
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
    pub(super) fn meant(&mut self, delivery: &Delivery) -> Option<Letter> {
        let letter = Letter::of(&delivery.message);
        let is_meant = self.filter.means(&letter, OffsetDateTime::now_utc());
        self.found += usize::from(is_meant);
        is_meant.then_some(letter)
    }

    /// One that was received is no longer open.
    pub(super) const fn settled(&mut self) {
        self.open = self.open.saturating_sub(1);
    }

    /// No more may be held than already is.
    pub(super) const fn is_full(&mut self) {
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
        if self.open >= self.capabilities().prefetch {
            self.is_full();
            return Ok(());
        }
        let health = self.source.health();
        let silence = if self.has_begun { self.silence } else { self.silence.saturating_mul(FIRST) };
        let since = Instant::now();
        loop {
            tokio::select! {
                biased;
                batch = self.source.recv(BATCH) => {
                    self.received.extend(batch?);
                    self.open += self.received.len();
                    self.has_begun = true;
                    return Ok(());
                }
                silent = silent(&health, silence) => silent.map_err(|reason| LettersError::Away { reason })?,
            }
            // A throttled broker is idle too, so the timeout decides only where the broker cannot be asked.
            let idle = since.elapsed();
            let backlog = timeout(PATIENCE, self.source.backlog()).await.map_err(|_| LettersError::Away {
                reason: format!("the broker did not say within {PATIENCE:?} whether more remain"),
            })?;
            if backlog? != Backlog::Remaining {
                self.end = Some(End::Silence);
                return Ok(());
            }
            if idle >= PATIENCE {
                return Err(LettersError::Stalled { idle });
            }
        }
    }
}

/// Ready after the source was subscribed for so long in one piece. An error if it is not subscribed at all.
async fn silent(health: &Signal, silence: Duration) -> Result<(), String> {
    // Ticks are counted, not time: where everything takes longer, this does.
    let (mut up, mut down) = (Duration::ZERO, Duration::ZERO);
    loop {
        sleep(TICK).await;
        match health.reason() {
            None => (up, down) = (up + TICK, Duration::ZERO),
            Some(reason) if down >= PATIENCE => return Err(reason),
            Some(_) => (up, down) = (Duration::ZERO, down + TICK),
        }
        if up >= silence && down.is_zero() {
            return Ok(());
        }
    }
}
