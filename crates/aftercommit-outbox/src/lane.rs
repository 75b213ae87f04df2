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

use crate::lane::batch::{Shipment, Shipments};
use crate::lane::lease::Hold;
use crate::lane::record::OnFailed;
use crate::lane::scan::Search;
use crate::relay::retrying_store::Desk;
use crate::relay::settings::Settings;
use crate::sender::Line;
use crate::store::{OutboxStore, Place, Token};

/// The most claims of a lane that have events without an answer. Each keeps its events in memory.
const UNDER_WAY: usize = 20;

/// What takes no longer than this is not slow, however short the deadline is.
const QUICK: Duration = Duration::from_secs(2);

pub(crate) struct Lane<S> {
    pub(crate) desk: Desk<S>,
    pub(crate) line: Arc<Line>,
    pub(crate) settings: Arc<Settings>,
    /// No other lane or relay has it.
    pub(crate) name: String,
    /// Down while events would not reach a consumer that must get them.
    pub(crate) routes: Option<Signal>,
    pub(crate) claims: u64,
    pub(crate) search: Search,
    /// Whether it is for events that were refused before, or for all others. Many that nobody takes would hold up those.
    pub(crate) refused: Option<bool>,
    /// When it last heard of such events, which come again within the longest delay.
    pub(crate) heard: Instant,
    /// Told of each event that is refused.
    pub(crate) refusals: Arc<Notify>,
    /// The destinations that were silent at the last claim.
    pub(crate) silent: Vec<Place>,
    /// The most events of the next claim.
    pub(crate) batch: usize,
    pub(crate) wake: Arc<Notify>,
    pub(crate) on_failed: Option<OnFailed>,
    pub(crate) shipments: Shipments,
}

impl<S: OutboxStore> Lane<S> {
    /// Sends what is due until the relay stops, or the lane is not needed. What is under way then goes on.
    pub(crate) async fn run(&mut self, is_needed: impl Fn() -> bool + Send) {
        let stop = self.desk.stop.clone();
        let mut strikes = 0;
        while !stop.is_cancelled() && is_needed() {
            match self.round().await {
                Ok(0) => self.rest().await,
                Ok(_) => {
                    strikes = 0;
                    self.heard = Instant::now();
                }
                Err(_) => {
                    self.desk.pause(strikes).await;
                    strikes += 1;
                }
            }
        }
    }

    /// Waits for what is under way.
    pub(crate) async fn finish(&mut self) {
        self.shipments.at_most(0).await;
    }

    /// Until the next poll, or until somebody says that there is something.
    async fn rest(&mut self) {
        let is_quiet = self.refused == Some(true) && self.heard.elapsed() > self.settings.longest_delay;
        let pause = if is_quiet { self.settings.check_every } else { self.settings.poll_every };
        let woken = tokio::time::timeout(pause, self.wake.notified());
        if matches!(self.desk.stop.run_until_cancelled(woken).await, Some(Ok(()))) {
            self.heard = Instant::now();
        }
    }

    /// One claim, and what becomes of it within a short time. Answers how many events there were.
    async fn round(&mut self) -> Result<usize, StoreError> {
        if self.routes.as_ref().is_some_and(|routes| !routes.is_up()) {
            return Ok(0);
        }
        self.shipments.at_most(UNDER_WAY - 1).await;
        let (line, stop) = (Arc::clone(&self.line), self.desk.stop.clone());
        let Some(turn) = stop.run_until_cancelled(line.turn()).await else { return Ok(0) };
        self.look_who_is_silent();
        let most = if turn.is_alone() { 1 } else { self.batch };
        self.claims += 1;
        let token = Token::new(&self.name, self.claims);
        let hold = Hold::begin(self.settings.lease);
        let newer_than = self.search.newer_than();
        let events = self.claim(&token, most, newer_than).await?;
        if events.is_empty() {
            if newer_than.is_none() {
                line.nothing_is_due(&turn, self.refused);
            }
            return Ok(0);
        }
        let (begun, count) = (Instant::now(), events.len());
        let shipment = Shipment {
            desk: self.desk.clone(),
            line,
            settings: Arc::clone(&self.settings),
            on_failed: self.on_failed.clone(),
            token,
            hold,
            events,
            again: self.search.again.clone(),
            refused: self.refused,
            refusals: Arc::clone(&self.refusals),
        };
        let answered = self.shipments.send(shipment, turn).await;
        self.adapt(begun.elapsed(), count, answered);
        Ok(count)
    }

    /// Slow confirms shrink the next claim, so that little is held for long; quick ones let it grow again. Where nobody answers
    /// few events find out when that ends: a broker may keep each one.
    fn adapt(&mut self, took: Duration, events: usize, answered: usize) {
        let is_silent = self.line.is_siding() && answered == 0;
        if is_silent || took > (self.settings.deadline / 4).max(QUICK) {
            self.batch = (self.batch / 2).max(1);
        } else if events >= self.batch {
            self.batch = (self.batch * 2).min(self.settings.batch);
        }
    }
}
