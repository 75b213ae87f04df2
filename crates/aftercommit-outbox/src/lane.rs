//! A lane: the loop that claims a batch of events, publishes it and records the results.

pub(crate) mod batch;
mod claim;
pub(crate) mod failed;
pub(crate) mod kind;
pub(crate) mod lease;
mod record;
pub(crate) mod scan;
pub(crate) mod stalled;
pub(crate) mod traffic;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Signal, StoreError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lane::batch::{InFlightBatch, InFlightBatches, Resumed};
use crate::lane::claim::Taken;
use crate::lane::failed::OnFailed;
use crate::lane::kind::LaneKind;
use crate::lane::lease::Lease;
use crate::lane::scan::ScanWindow;
use crate::lane::traffic::{Traffic, rest_after};
use crate::relay::retrying_store::RetryingStore;
use crate::relay::settings::Settings;
use crate::sender::Sender;
use crate::store::{Place, Token};

/// Bounds memory: each batch keeps its events until all of them have a result.
const MAX_IN_FLIGHT_BATCHES: usize = 20;

/// A batch that takes no longer than this is never slow, however short the publish timeout.
const MIN_SLOW_THRESHOLD: Duration = Duration::from_secs(2);

/// Looking for retries reads past every fresh event that is due, so under a backlog it gets one part in this many of the time.
const RETRY_SCAN_RATIO: u32 = 20;

/// A retry is found at most one part in this many of its backoff late.
const RETRY_IDLE_RATIO: u32 = 10;

pub(crate) struct Lane {
    pub(crate) store: RetryingStore,
    pub(crate) sender: Arc<Sender>,
    pub(crate) settings: Arc<Settings>,
    /// Unique across all lanes and relays.
    pub(crate) name: String,
    /// Down while a required consumer's queue or binding is missing, and until the events that it missed are pending again.
    pub(crate) gates: [Signal; 2],
    pub(crate) claims: u64,
    pub(crate) scan: ScanWindow,
    pub(crate) kind: LaneKind,
    pub(crate) traffic: Traffic,
    /// Whether the last claim succeeded and left nothing behind.
    pub(crate) is_drained: bool,
    /// When the lane last claimed events or was woken, which every refusal of this relay does.
    pub(crate) last_active: Instant,
    /// Wakes the retry lane when an event is refused.
    pub(crate) refusals: Arc<Notify>,
    /// The destinations that were stalled at the last claim.
    pub(crate) stalled: Vec<Place>,
    /// The limit for the next claim.
    pub(crate) batch_size: usize,
    pub(crate) wake: Arc<Notify>,
    pub(crate) on_failed: Option<OnFailed>,
    pub(crate) batches: InFlightBatches,
}

impl Lane {
    /// Claims and publishes until the relay stops or the lane is no longer needed. Batches in flight continue.
    pub(crate) async fn run(&mut self, is_needed: impl Fn() -> bool + Send) {
        let stop = self.store.stop.clone();
        let mut consecutive_failures = 0;
        while !stop.is_cancelled() && is_needed() {
            let started = Instant::now();
            match self.claim_and_send().await {
                Ok(0) => self.wait_for_work(started.elapsed()).await,
                Ok(_) => {
                    consecutive_failures = 0;
                    self.last_active = Instant::now();
                }
                Err(_) => {
                    self.store.back_off(consecutive_failures).await;
                    consecutive_failures += 1;
                }
            }
        }
    }

    /// Waits for the batches in flight.
    pub(crate) async fn finish(&mut self) {
        self.batches.drain_to(0).await;
    }

    /// Waits for the next poll or a wake-up, after an empty claim that `took` this long. A wake-up during that claim is kept.
    async fn wait_for_work(&mut self, took: Duration) {
        let Settings { poll_every, follows_traffic, check_every, .. } = *self.settings;
        let rest = rest_after(took).filter(|_| self.kind == LaneKind::Fresh);
        let interval = match self.kind {
            LaneKind::Retry => {
                let after_scan = self.scan.exhaustive_scan_took() * RETRY_SCAN_RATIO;
                let after_refusal = self.last_active.elapsed() / RETRY_IDLE_RATIO;
                after_scan.max(after_refusal).min(check_every).max(poll_every)
            }
            LaneKind::Fresh if follows_traffic => self
                .traffic
                .interval()
                .map_or(poll_every, |quick| quick.max(rest.unwrap_or_default()).min(poll_every)),
            LaneKind::Fresh | LaneKind::All => poll_every,
        };
        let woken = async {
            if let Some(rest) = rest {
                tokio::time::sleep(rest).await;
            }
            self.wake.notified().await;
        };
        let due = async {
            tokio::time::sleep(interval).await;
            if self.kind == LaneKind::Fresh {
                self.traffic.wait_for_poll(interval).await;
            }
        };
        tokio::select! {
            biased;
            () = self.store.stop.cancelled() => {}
            () = woken => self.last_active = Instant::now(),
            () = due => {}
        }
    }

    /// Claims and sends one batch, without waiting for slow confirmations. Returns the number of events.
    async fn claim_and_send(&mut self) -> Result<usize, StoreError> {
        if !self.gates.iter().all(Signal::is_up) {
            self.store.forget_claims();
            return Ok(0);
        }
        self.batches.drain_to(MAX_IN_FLIGHT_BATCHES - 1).await;
        let sender = Arc::clone(&self.sender);
        let stop = self.store.stop.clone();
        let Some(permit) = stop.run_until_cancelled(sender.permit()).await else { return Ok(0) };
        self.refresh_stalled();
        let limit = if permit.is_isolated() { 1 } else { self.batch_size };
        self.claims += 1;
        let token = Token::new(&self.name, self.claims);
        let lease = Lease::begin(self.settings.lease);
        let newer_than = self.scan.newer_than();
        // Refused events, and those that follow an unanswered publish, need the broker's own response.
        let may_move = self.kind == LaneKind::Fresh && !permit.is_isolated();
        let claimed_at = Instant::now();
        let Taken { claimed: events, moved, .. } = self.claim(&token, limit, newer_than, may_move).await?;
        if self.kind == LaneKind::Fresh && !self.is_drained {
            // The other lanes leave the polls to this one, so they have not seen the backlog.
            self.wake.notify_one();
        }
        if moved > 0 {
            self.traffic.record();
            self.adapt_batch_size(claimed_at.elapsed(), moved, moved);
        }
        if events.is_empty() {
            if newer_than.is_none() {
                sender.nothing_is_due(&permit, self.kind);
            }
            return Ok(moved);
        }
        let started = Instant::now();
        let count = events.len();
        let is_traffic = self.kind == LaneKind::Fresh && Traffic::is_in(&events);
        let batch = InFlightBatch {
            store: self.store.clone(),
            sender,
            settings: Arc::clone(&self.settings),
            on_failed: self.on_failed.clone(),
            token,
            lease,
            events,
            rescan: self.scan.rescan.clone(),
            kind: self.kind,
            refusals: Arc::clone(&self.refusals),
        };
        let Resumed { answered, is_finished } = self.batches.send(batch, permit).await;
        if !is_finished {
            self.scan.record_unfinished_batch();
        }
        if is_traffic {
            self.traffic.record();
        }
        self.adapt_batch_size(started.elapsed(), count, answered);
        Ok(moved + count)
    }

    /// Shrinks the batch when confirmations are slow, so that few events are held for long, and grows it when they are
    /// fast. Stalled destinations are probed with few events, because the broker may store every copy.
    fn adapt_batch_size(&mut self, took: Duration, events: usize, answered: usize) {
        let is_stalled = self.sender.is_for_stalled() && answered == 0;
        if is_stalled || took > (self.settings.publish_timeout / 4).max(MIN_SLOW_THRESHOLD) {
            self.batch_size = (self.batch_size / 2).max(1);
        } else if events >= self.batch_size {
            self.batch_size = (self.batch_size * 2).min(self.settings.batch);
        }
    }
}
