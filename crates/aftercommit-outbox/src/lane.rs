//! One claim after the other, from the database to the broker and back.

pub(crate) mod batch;
mod claim;
pub(crate) mod lease;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod stalled;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Signal, StoreError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lane::batch::{InFlightBatch, InFlightBatches};
use crate::lane::lease::Lease;
use crate::lane::record::OnFailed;
use crate::lane::scan::ScanWindow;
use crate::relay::retrying_store::RetryingStore;
use crate::relay::settings::Settings;
use crate::sender::Sender;
use crate::store::{OutboxStore, Place, Token};

/// The most claims of a lane that have events without an answer. Each keeps its events in memory.
const MAX_IN_FLIGHT_BATCHES: usize = 20;

/// What takes no longer than this is not slow, however short the deadline is.
const MIN_SLOW_THRESHOLD: Duration = Duration::from_secs(2);

/// Which events a lane claims. Retries have their own lane so that many of them cannot delay fresh events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LaneKind {
    /// Events that were never refused.
    Fresh,
    /// Events that were refused before.
    Retry,
    All,
}

pub(crate) struct Lane<S> {
    pub(crate) store: RetryingStore<S>,
    pub(crate) sender: Arc<Sender>,
    pub(crate) settings: Arc<Settings>,
    /// No other lane or relay has it.
    pub(crate) name: String,
    /// Down while events would not reach a consumer that must get them.
    pub(crate) routes: Option<Signal>,
    pub(crate) claims: u64,
    pub(crate) scan: ScanWindow,
    pub(crate) kind: LaneKind,
    /// When it last heard of such events, which come again within the longest delay.
    pub(crate) last_active: Instant,
    /// Told of each event that is refused.
    pub(crate) refusals: Arc<Notify>,
    /// The destinations that were silent at the last claim.
    pub(crate) stalled: Vec<Place>,
    /// The most events of the next claim.
    pub(crate) batch_size: usize,
    pub(crate) wake: Arc<Notify>,
    pub(crate) on_failed: Option<OnFailed>,
    pub(crate) batches: InFlightBatches,
}

impl<S: OutboxStore> Lane<S> {
    /// Sends what is due until the relay stops, or the lane is not needed. What is under way then goes on.
    pub(crate) async fn run(&mut self, is_needed: impl Fn() -> bool + Send) {
        let stop = self.store.stop.clone();
        let mut consecutive_failures = 0;
        while !stop.is_cancelled() && is_needed() {
            match self.claim_and_send().await {
                Ok(0) => self.wait_for_work().await,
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

    /// Waits for what is under way.
    pub(crate) async fn finish(&mut self) {
        self.batches.drain_to(0).await;
    }

    /// Until the next poll, or until somebody says that there is something.
    async fn wait_for_work(&mut self) {
        let is_idle = self.kind == LaneKind::Retry && self.last_active.elapsed() > self.settings.max_delay;
        let interval = if is_idle { self.settings.check_every } else { self.settings.poll_every };
        let woken = tokio::time::timeout(interval, self.wake.notified());
        if matches!(self.store.stop.run_until_cancelled(woken).await, Some(Ok(()))) {
            self.last_active = Instant::now();
        }
    }

    /// One claim, and what becomes of it within a short time. Answers how many events there were.
    async fn claim_and_send(&mut self) -> Result<usize, StoreError> {
        if self.routes.as_ref().is_some_and(|routes| !routes.is_up()) {
            return Ok(0);
        }
        self.batches.drain_to(MAX_IN_FLIGHT_BATCHES - 1).await;
        let (sender, stop) = (Arc::clone(&self.sender), self.store.stop.clone());
        let Some(permit) = stop.run_until_cancelled(sender.permit()).await else { return Ok(0) };
        self.refresh_stalled();
        let limit = if permit.is_isolated() { 1 } else { self.batch_size };
        self.claims += 1;
        let token = Token::new(&self.name, self.claims);
        let lease = Lease::begin(self.settings.lease);
        let newer_than = self.scan.newer_than();
        let events = self.claim(&token, limit, newer_than).await?;
        if events.is_empty() {
            if newer_than.is_none() {
                sender.nothing_is_due(&permit, self.kind);
            }
            return Ok(0);
        }
        let (started, count) = (Instant::now(), events.len());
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
        let answered = self.batches.send(batch, permit).await;
        self.adapt_batch_size(started.elapsed(), count, answered);
        Ok(count)
    }

    /// Slow confirms shrink the next claim, so that little is held for long; quick ones let it grow again. Where nobody answers
    /// few events find out when that ends: a broker may keep each one.
    fn adapt_batch_size(&mut self, took: Duration, events: usize, answered: usize) {
        let is_stalled = self.sender.is_for_stalled() && answered == 0;
        if is_stalled || took > (self.settings.publish_timeout / 4).max(MIN_SLOW_THRESHOLD) {
            self.batch_size = (self.batch_size / 2).max(1);
        } else if events >= self.batch_size {
            self.batch_size = (self.batch_size * 2).min(self.settings.batch);
        }
    }
}
