//! Scans a dead-letter source, and detects its end.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use aftercommit_core::{Backlog, Batch, Capabilities, Delivery, Message, Order, Settlement, Signal, Source};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::dead_letter::DeadLetter;
use super::error::DeadLetterError;
use super::filter::DeadLetterFilter;
use super::order;
use crate::environment;

const BATCH: usize = 500;
/// The maximum total size of the dead letters that are sorted at a time.
const WINDOW_BYTES: usize = 128 << 20;
/// The longest wait for a delivery, while reading ahead, before the broker is asked whether any remain.
const READ_AHEAD_IDLE: Duration = Duration::from_secs(1);
/// After this long, a new dead letter ends reading ahead. A consumer that keeps failing would otherwise postpone the scan.
const READ_AHEAD_TIME: Duration = Duration::from_secs(10);
/// The interval between checks that the source is subscribed.
const TICK: Duration = Duration::from_millis(20);
/// Multiplies the idle timeout before the first dead letter.
const FIRST_TIMEOUT_FACTOR: u32 = 3;
/// How long the source may stay unsubscribed, or deliver nothing although dead letters remain. A broker may reserve
/// them that long for a reader that has died.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason that a scan of dead letters ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum End {
    /// The [idle timeout](super::DeadLetters::idle_timeout) expired, and the broker reports no more. Every dead letter was
    /// read, as far as the broker can tell.
    Silence,
    /// The limit of the [`DeadLetterFilter`] was reached. More may remain.
    Limit,
    /// The [maximum number of skipped dead letters](super::DeadLetters::max_skipped) was reached. More may remain.
    #[serde(rename = "lookAt")]
    Full,
}

/// A dead letter that the scan has received.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) delivery: Delivery,
    /// Its number in the order of delivery, from 1.
    pub(super) arrival: u64,
    /// Its number in the order of the scan.
    pub(super) rank: u64,
}

pub(super) struct Reader {
    source: Box<dyn Source>,
    filter: DeadLetterFilter,
    idle_timeout: Duration,
    /// How many dead letters are read ahead and sorted. 0 if they arrive in order.
    window: usize,
    unsorted: Vec<Entry>,
    unsorted_bytes: usize,
    sorted: VecDeque<Entry>,
    /// The positions of the copies that this scan has republished.
    copies: HashSet<String>,
    /// The partitions in which the scan has reached such a copy.
    ended: HashSet<String>,
    /// The number of deliveries received and not settled.
    unsettled: usize,
    arrivals: u64,
    returned: u64,
    found: usize,
    pub(super) end: Option<End>,
    /// The result of the latest backlog query.
    is_drained: bool,
}

impl Reader {
    pub(super) fn new(
        source: Box<dyn Source>,
        filter: DeadLetterFilter,
        idle_timeout: Duration,
        window: usize,
    ) -> Self {
        let Capabilities { order, settlement, .. } = source.capabilities();
        Self {
            source,
            filter,
            idle_timeout,
            window: if order == Order::None || settlement == Settlement::UpTo { window } else { 0 },
            unsorted: Vec::new(),
            unsorted_bytes: 0,
            sorted: VecDeque::new(),
            copies: HashSet::new(),
            ended: HashSet::new(),
            unsettled: 0,
            arrivals: 0,
            returned: 0,
            found: 0,
            end: None,
            is_drained: false,
        }
    }

    pub(super) fn capabilities(&self) -> Capabilities {
        self.source.capabilities()
    }

    /// Returns the next dead letter, whether or not it matches the filter. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Entry>, DeadLetterError> {
        loop {
            let next = self.next_received();
            if next.is_some() || self.end.is_some() {
                return Ok(next);
            }
            if self.unsorted.is_empty() {
                self.receive().await?;
            } else {
                self.sort().await?;
            }
        }
    }

    /// Like [`next`](Self::next), but returns `None` instead of waiting.
    pub(super) fn next_received(&mut self) -> Option<Entry> {
        if self.end.is_none() && self.filter.is_reached(self.found) {
            self.end = Some(End::Limit);
        }
        let entry = self.sorted.pop_front_if(|_| self.end.is_none())?;
        self.returned += 1;
        Some(Entry { rank: self.returned, ..entry })
    }

    /// The dead letters that were received and not yet returned.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Entry> {
        self.sorted.iter().chain(&self.unsorted)
    }

    /// Continues a scan that has stopped early, without its filter.
    pub(super) fn resume(&mut self) {
        self.end.take_if(|end| *end != End::Silence);
        self.filter = DeadLetterFilter::new();
        self.idle_timeout = self.idle_timeout.min(READ_AHEAD_IDLE);
    }

    /// Records a republished copy. It and whatever follows it are left for a later scan, so that this one ends.
    pub(super) fn copied(&mut self, position: Option<String>) {
        self.copies.extend(position);
    }

    /// Returns the diagnostics if the filter matches, and counts the match against the limit.
    pub(super) fn select(&mut self, delivery: &Delivery) -> Option<DeadLetter> {
        let dead_letter = DeadLetter::of(&delivery.message);
        let is_match = self.filter.matches(&dead_letter, environment::now_utc());
        self.found += usize::from(is_match);
        is_match.then_some(dead_letter)
    }

    /// Records that a delivery was settled.
    pub(super) const fn settled(&mut self) {
        self.unsettled = self.unsettled.saturating_sub(1);
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.is_drained && matches!(self.end, Some(End::Silence))
    }

    pub(super) async fn close(self) -> Result<(), DeadLetterError> {
        Ok(self.source.close().await?)
    }

    fn admit(&mut self, batch: Batch) {
        for delivery in batch {
            self.unsettled += 1;
            self.arrivals += 1;
            if !self.is_after_copies(&delivery.message) {
                self.unsorted_bytes += delivery.message.size();
                self.unsorted.push(Entry { delivery, arrival: self.arrivals, rank: 0 });
            }
        }
    }

    fn is_after_copies(&mut self, message: &Message) -> bool {
        let Some(position) = &message.origin.position else { return false };
        let partition = position.rsplit_once('/').map_or("", |(partition, _)| partition);
        if self.copies.contains(position) {
            self.ended.insert(partition.to_owned());
        }
        self.ended.contains(partition)
    }

    /// With a full prefetch, `recv` would wait for ever.
    fn is_full(&self) -> bool {
        self.unsettled >= self.capabilities().prefetch
    }

    async fn sort(&mut self) -> Result<(), DeadLetterError> {
        self.sorted = if self.window == 0 {
            std::mem::take(&mut self.unsorted).into()
        } else {
            if self.read_ahead().await? {
                self.window = 0;
            }
            order::restore(std::mem::take(&mut self.unsorted), |entry| &entry.delivery.message).into()
        };
        self.unsorted_bytes = 0;
        Ok(())
    }

    /// Receives until the window is full (`false`) or only new dead letters can follow (`true`).
    async fn read_ahead(&mut self) -> Result<bool, DeadLetterError> {
        let began = Instant::now();
        let began_at = environment::now_utc();
        let mut wait = TICK;
        let mut since = began;
        while self.unsorted.len() < self.window && self.unsorted_bytes < WINDOW_BYTES && !self.is_full() {
            if let Ok(batch) = timeout(wait, self.source.recv(BATCH)).await {
                self.admit(batch?);
                since = Instant::now();
                let newest = self.unsorted.last().and_then(|entry| order::failed_at(&entry.delivery.message));
                if began.elapsed() >= READ_AHEAD_TIME && newest > Some(began_at) {
                    return Ok(true);
                }
                continue;
            }
            let idle = since.elapsed();
            match self.backlog().await? {
                Backlog::Remaining if idle >= STALL_TIMEOUT.max(self.idle_timeout) => {
                    return Err(DeadLetterError::Stalled { idle });
                }
                Backlog::Remaining => {}
                Backlog::Unknown if idle < READ_AHEAD_IDLE => {}
                _ => return Ok(true),
            }
            wait = READ_AHEAD_IDLE.min(wait * 4);
        }
        Ok(false)
    }

    async fn backlog(&mut self) -> Result<Backlog, DeadLetterError> {
        let backlog =
            timeout(STALL_TIMEOUT, self.source.backlog()).await.map_err(|_| DeadLetterError::Away {
                reason: format!("the broker did not report its backlog within {STALL_TIMEOUT:?}"),
            })?;
        self.is_drained = matches!(backlog, Ok(Backlog::Drained));
        Ok(backlog?)
    }

    async fn receive(&mut self) -> Result<(), DeadLetterError> {
        if self.is_full() {
            self.end = Some(if self.backlog().await? == Backlog::Drained { End::Silence } else { End::Full });
            return Ok(());
        }
        let health = self.source.health();
        let idle_timeout = if self.arrivals > 0 {
            self.idle_timeout
        } else {
            self.idle_timeout.saturating_mul(FIRST_TIMEOUT_FACTOR)
        };
        let since = Instant::now();
        loop {
            tokio::select! {
                biased;
                batch = self.source.recv(BATCH) => {
                    self.admit(batch?);
                    return Ok(());
                }
                waited = wait_idle(&health, idle_timeout) => waited.map_err(|reason| DeadLetterError::Away { reason })?,
            }
            // A throttled broker is idle too, so the timeout decides only where the broker cannot be asked.
            let idle = since.elapsed();
            if self.backlog().await? != Backlog::Remaining {
                self.end = Some(End::Silence);
                return Ok(());
            }
            if idle >= STALL_TIMEOUT {
                return Err(DeadLetterError::Stalled { idle });
            }
        }
    }
}

/// Waits until the source has been subscribed for `idle_timeout` without a break. Fails if it stays unsubscribed.
async fn wait_idle(health: &Signal, idle_timeout: Duration) -> Result<(), String> {
    // Counts ticks instead of elapsed time, so that the timeout stretches on an overloaded machine.
    let mut up = Duration::ZERO;
    let mut down = Duration::ZERO;
    loop {
        sleep(TICK).await;
        match health.reason() {
            None => {
                up += TICK;
                down = Duration::ZERO;
            }
            Some(reason) if down >= STALL_TIMEOUT => return Err(reason),
            Some(_) => {
                up = Duration::ZERO;
                down += TICK;
            }
        }
        if up >= idle_timeout && down.is_zero() {
            return Ok(());
        }
    }
}
