//! Claims outbox events at a cost that does not grow with the backlog.
//!
//! The unpublished events of one aggregate and destination form a *queue*, in their
//! [`publish_order`](aftercommit_outbox::driver::publish_order). One index has those with a sequence, by `sequence`, and another those
//! without, by `position`. A lookup reads both in one snapshot, and takes the event with the lower position. An event without a sequence
//! that was inserted with a later due time joins its queue only then.
//!
//! The *head* of a queue is its first event. It looks unpublished whether it is unclaimed, claimed, locked by an uncommitted claim,
//! refused or failed, so nothing overtakes it.
//!
//! One statement, or on MySQL one transaction, reads a *window* of the longest due events, and takes:
//!
//! 1. the window's events that are in no queue, and the head of each queue that has an event in the window;
//! 2. if a full window has few queues, the heads of other queues, found by skipping through the index of queues, so that many
//!    aggregates are published concurrently even if their events were written one aggregate after another;
//! 3. the events behind those heads, one from each queue in turn, each queue up to its first event that is not due.
//!
//! It stops at the claim's limits. Otherwise the claim continues with the next window, until it has seen every due event.

use std::time::{Duration, Instant};

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token};
use async_trait::async_trait;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use crate::scan_hint::ScanHint;

/// A key that is lower than every sequence and position.
pub(crate) const BEFORE_ALL: &str = "-9223372036854775807";

/// The first window has this many events beyond the limit, since some may be blocked. A larger one has more queues, so the claim
/// would take less of each, and the rest would block the next claim's window.
const WINDOW_MARGIN: usize = 256;

/// Windows grow up to this size while they yield too little, which bounds the duration of a statement.
const MAX_WINDOW: usize = 32_768;

/// A claim looks for other queues if the window has fewer than one for this many wanted events. With the relay's defaults, that is
/// one queue for each publish in flight.
const EVENTS_PER_QUEUE: usize = 10;

/// The longest wait for another claim of this relay, which may be waiting for a distant server or a standby.
const MAX_TURN_WAIT: Duration = Duration::from_millis(50);

/// A claim that has events stops looking for more after this long, because their lease has begun.
const MAX_SEARCH: Duration = Duration::from_secs(1);

/// An event's due time and position.
pub(crate) type Cursor<T> = (T, i64);

/// What one statement reads.
pub(crate) struct Window<T> {
    pub(crate) after: Option<Cursor<T>>,
    pub(crate) size: i64,
    /// The number of queues below which it looks for other queues.
    pub(crate) min_queues: i64,
}

/// What one statement claimed.
pub(crate) struct Found<T> {
    pub(crate) events: Vec<(Cursor<T>, Claimed)>,
    /// The window's last event, if the window was full. It may be omitted if the window's first events have filled the claim.
    pub(crate) end: Option<Cursor<T>>,
}

#[async_trait]
pub(crate) trait WindowStore: Sync {
    /// The database's type for a due time.
    type Time: Clone + Ord + Send + Sync;

    /// Whether a window also has the leased events, and so needs room for those of another claim.
    const WINDOW_HAS_LEASED: bool = false;

    async fn claim_window(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<Self::Time>,
    ) -> Result<Found<Self::Time>, StoreError>;
}

/// What the claims of one outbox share.
pub(crate) struct ClaimState<T> {
    pub(crate) hint: ScanHint<Cursor<T>>,
    /// Held during the first window of a claim of new events. Concurrent ones would read the same window, and all but one would find it locked.
    turn: Mutex<()>,
}

impl<T> Default for ClaimState<T> {
    fn default() -> Self {
        Self { hint: ScanHint::default(), turn: Mutex::default() }
    }
}

/// Returns the claimed events in insertion order.
pub(crate) async fn claim<S: WindowStore>(
    store: &S,
    state: &ClaimState<S::Time>,
    token: &Token,
    lease: Duration,
    wanted: &ClaimRequest<'_>,
) -> Result<Vec<Claimed>, StoreError> {
    let turn = match wanted.refused {
        Some(false) => timeout(MAX_TURN_WAIT, state.turn.lock()).await.ok(),
        _ => None,
    };
    let mut claim =
        Claim { store, token, lease, wanted: *wanted, turn, started: Instant::now(), events: Vec::new() };
    if let Err(error) = claim.search(&state.hint).await {
        if claim.events.is_empty() {
            return Err(error);
        }
        // These events would otherwise wait for their lease to expire.
        tracing::warn!(error = %inert(chain(&error)), "failed to claim more events; publishing those already claimed");
    }
    claim.events.sort_by_cached_key(|((_, position), _)| *position);
    Ok(claim.events.into_iter().map(|(_, event)| event).collect())
}

/// Whether a claim may ignore most of the due events.
pub(crate) fn is_narrow(wanted: &ClaimRequest<'_>) -> bool {
    let wants_only_retries = wanted.refused.unwrap_or(false);
    wanted.newer_than.is_some() || wanted.destinations.is_only() || wants_only_retries
}

struct Claim<'a, S: WindowStore> {
    store: &'a S,
    token: &'a Token,
    lease: Duration,
    /// Its limits are what remains.
    wanted: ClaimRequest<'a>,
    turn: Option<MutexGuard<'a, ()>>,
    started: Instant,
    events: Vec<(Cursor<S::Time>, Claimed)>,
}

/// How a scan ended.
enum Scan<T> {
    /// It has seen every due event after its start.
    Exhausted,
    /// The claim is complete. The next one can resume after this event.
    Stopped(Option<Cursor<T>>),
}

impl<T> Scan<T> {
    fn cursor(self) -> Option<Cursor<T>> {
        match self {
            Self::Exhausted => None,
            Self::Stopped(cursor) => cursor,
        }
    }
}

impl<S: WindowStore> Claim<'_, S> {
    async fn search(&mut self, hint: &ScanHint<Cursor<S::Time>>) -> Result<(), StoreError> {
        // The hint describes only claims for nearly all due events.
        if is_narrow(&self.wanted) {
            return self.scan(None).await.map(drop);
        }
        if let Some(cursor) = hint.start() {
            let scan = self.scan(Some(cursor)).await?;
            let is_complete = matches!(scan, Scan::Stopped(_));
            hint.record_partial_scan(scan.cursor(), self.started.elapsed());
            if is_complete {
                return Ok(());
            }
        }
        let started = Instant::now();
        let scan = self.scan(None).await?;
        hint.record_full_scan(scan.cursor(), started.elapsed());
        Ok(())
    }

    async fn scan(&mut self, after: Option<Cursor<S::Time>>) -> Result<Scan<S::Time>, StoreError> {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let claims = if S::WINDOW_HAS_LEASED { 2 } else { 1 };
        let size = number(self.wanted.limit.saturating_mul(claims).saturating_add(WINDOW_MARGIN));
        let mut window = Window { after, size, min_queues: number(self.wanted.limit / EVENTS_PER_QUEUE) };
        loop {
            let Found { events, end } =
                self.store.claim_window(self.token, self.lease, &self.wanted, &window).await?;
            // A search past blocked events can take long, and must not delay the lane that publishes their heads.
            self.turn = None;
            let last = events.iter().map(|(cursor, _)| cursor).max().cloned();
            self.add(events);
            let is_out_of_bytes = self.wanted.bytes == 0 && !self.events.is_empty();
            if self.wanted.limit == 0 || is_out_of_bytes {
                // A queue's events may lie outside the window, on either side.
                let reached = if end.is_some() { last.min(end) } else { last };
                return Ok(Scan::Stopped(reached.max(window.after)));
            }
            if end.is_none() {
                return Ok(Scan::Exhausted);
            }
            if !self.events.is_empty() && self.started.elapsed() > MAX_SEARCH {
                return Ok(Scan::Stopped(end));
            }
            window.after = end;
            window.size = window.size.saturating_mul(4).min(number(MAX_WINDOW)).max(size);
        }
    }

    fn add(&mut self, events: Vec<(Cursor<S::Time>, Claimed)>) {
        let bytes = events.iter().map(|(_, event)| event.size).sum();
        self.wanted.limit = self.wanted.limit.saturating_sub(events.len());
        self.wanted.bytes = self.wanted.bytes.saturating_sub(bytes);
        // One window usually fills the claim, and an allocator keeps large blocks for a while.
        if self.events.is_empty() {
            self.events = events;
        } else {
            self.events.extend(events);
        }
    }
}
