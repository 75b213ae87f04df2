//! A lane: a task that processes one batch at a time on one connection.
//!
//! [`prepare`](mod@prepare) groups the deliveries by id, [`admission`] decides when they start, and [`crash_loop`] guards the redelivered ones.
//! [`execute`] runs each [`transaction`] that the [`plan`] yields, [`disposition`] settles the jobs, and [`failure`] retries or
//! dead-letters the failed ones. Under load, [`claim_ahead`] lets consecutive transactions share a round trip.

mod admission;
pub(crate) mod batch_size;
mod claim_ahead;
mod crash_loop;
mod deferral;
mod disposition;
mod execute;
mod failure;
mod former_ids;
pub(crate) mod generated_id;
pub(crate) mod identify;
pub(crate) mod job;
mod plan;
mod prepare;
pub(crate) mod sessions;
pub(crate) mod transaction;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, Delivery, MessageId, RetryPolicy, chain, inert};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::batch_size::{BATCH_BUDGET, BatchSize};
use self::job::Job;
use self::prepare::{Begun, prepare};
use self::sessions::Sessions;
use crate::backoff::outage_backoff;
use crate::breaker::{Breaker, Probe};
use crate::consumer::advice::Load;
use crate::consumer::settings::Settings;
use crate::dispatch::Dispatch;
use crate::dispatch::blocked::Blocked;
use crate::early::EarlyEvents;
use crate::failures::Storage;
use crate::handler::call::Spans;
use crate::handler::mode::Mode;
use crate::health::gate::{Gate, Paused};
use crate::health::{Busy, SubscriptionHealth};
use crate::lease::{Completions, Held};
use crate::metrics::Metrics;
use crate::rate_limit::Limiter;
use crate::settle::Settler;
use crate::store::{InboxStore, StoreError};

/// The maximum number of messages that a lane takes at once in order to record their starts together.
const MAX_LOOKAHEAD: usize = 32;

/// The state of one lane.
pub(crate) struct Lane<S: InboxStore> {
    pub(crate) index: usize,
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) store: Arc<S>,
    pub(crate) mode: Mode<S>,
    pub(crate) consumer: ConsumerName,
    pub(crate) settings: Arc<Settings>,
    pub(crate) retry: RetryPolicy,
    /// Set if the failure tables can be used.
    pub(crate) storage: Option<Arc<Storage>>,
    /// Where early events wait otherwise.
    pub(crate) early: EarlyEvents,
    /// Whether messages with long delays wait in retry tiers at the broker.
    pub(crate) has_tiers: bool,
    /// Whether the source distinguishes redeliveries from first deliveries.
    pub(crate) has_redelivery_hint: bool,
    /// The longest redelivery delay that the source supports.
    pub(crate) max_delay: Duration,
    pub(crate) metrics: Metrics,
    pub(crate) spans: Arc<Spans>,
    /// Closed while the database is unavailable.
    pub(crate) gate: Gate,
    /// Closed while a handler reports an infrastructure failure.
    pub(crate) handler_gate: Gate,
    /// Set from such a failure until its message has another result, with the number of reruns.
    pub(crate) outage: Option<(Paused, u32)>,
    pub(crate) breaker: Arc<Breaker>,
    pub(crate) probe: Option<Probe>,
    /// When the current batch was admitted.
    pub(crate) admitted_at: Instant,
    pub(crate) limiter: Option<Arc<Limiter>>,
    /// The jobs of the current batch that have to start again, in order.
    pub(crate) returned: Vec<Job>,
    pub(crate) completions: Arc<Completions>,
    /// Cancelled by a pause or the shutdown.
    pub(crate) stop: CancellationToken,
    pub(crate) health: SubscriptionHealth,
    /// The lane's connection, while it has one that is in a known state.
    pub(crate) session: Option<S::Session>,
    /// Where the lane borrows its connection.
    pub(crate) sessions: Sessions<S::Session>,
    /// In lease mode, the lease of the current message.
    pub(crate) held: Option<Held>,
    /// How many times in a row the database was unavailable.
    pub(crate) consecutive_failures: u32,
    /// Held from the first sign of a database outage until an operation succeeds again.
    pub(crate) paused: Option<Paused>,
    pub(crate) settler: Settler,
    pub(crate) busy: Busy,
    pub(crate) load: Load,
    /// The keys that the current batch has blocked.
    pub(crate) blocked: Blocked,
    pub(crate) batch_size: Arc<BatchSize>,
    /// How many deliveries to take next, if that is more than a batch: suspects share their bookkeeping.
    pub(crate) lookahead: usize,
    /// Limits the next batch after one that exceeded its time budget, because all keys of a batch wait for its slow handlers.
    pub(crate) take_limit: usize,
    /// Whether the current batch is one message that needed no lookup before its claim, so that the next is likely the same.
    pub(crate) is_single: bool,
    /// The message that was [taken ahead](claim_ahead).
    pub(crate) next: Option<Begun>,
    /// The id that the connection's open transaction has claimed ahead.
    pub(crate) claimed_ahead: Option<MessageId>,
}

impl<S: InboxStore> Lane<S> {
    /// Runs until the dispatch is closed. This future is never aborted, so an open transaction always finishes.
    pub(crate) async fn run(mut self) {
        while let Some(deliveries) = self.take().await {
            let _busy = self.busy.enter();
            let deliveries = self.store_blocked(deliveries).await;
            let mut batch = prepare(deliveries, &self.settings, &self.consumer);
            let ids = self.dispatch.begin(&mut batch);
            self.process(Begun { batch, ids }).await;
            while let Some(next) = self.next.take() {
                let next = self.resume(next).await;
                self.process(next).await;
            }
            self.undo_claim_ahead().await;
            self.return_session(true);
            if self.stop.is_cancelled() {
                return;
            }
        }
    }

    /// Waits for deliveries.
    async fn take(&mut self) -> Option<Vec<Delivery>> {
        let max = self.batch_size.get().max(self.lookahead).min(self.take_limit);
        let max = if self.breaker.is_open() { 1 } else { max };
        self.take_limit = self.take_limit.saturating_mul(2);
        self.dispatch.take(self.index, max, self.settings.max_wait).await
    }

    async fn process(&mut self, Begun { mut batch, ids }: Begun) {
        self.is_single = batch.jobs.len() == 1 && self.settings.max_batch == 1 && !self.mode.is_leased();
        if batch.lost > 0 {
            batch.lost += self.dispatch.drop_lost();
        }
        self.metrics.prepared(&batch);
        let jobs = self.admit(batch.jobs).await;
        if !jobs.is_empty() {
            self.admitted_at = Instant::now();
            let jobs = self.skip_former_ids(jobs).await;
            if let Mode::Leased(leasing) = self.mode.clone() {
                for job in jobs {
                    self.process_leased(&leasing, job).await;
                    self.return_session(true);
                }
            } else {
                self.process_jobs(jobs).await;
            }
            self.metrics.decided(self.admitted_at.elapsed());
        }
        if self.claimed_ahead.is_none() {
            self.return_session(true);
        }
        if !self.returned.is_empty() {
            self.dispatch.put_back(self.returned.drain(..).flat_map(|job| job.deliveries).collect());
        }
        if !self.blocked.is_empty() {
            self.dispatch.block(self.index, &mut self.blocked);
        }
        self.metrics.lost(self.dispatch.done(&ids));
        // Resume receiving: only the next batch can show whether the database is still unavailable.
        (self.paused, self.outage, self.probe) = (None, None, None);
    }

    /// Processes the jobs, with a start on record for each [suspect](crash_loop) meanwhile.
    pub(crate) async fn process_jobs(&mut self, jobs: Vec<Job>) {
        let (began, taken) = (Instant::now(), jobs.len());
        let started = self.record_first_starts(&jobs).await;
        let _guard = (!started.is_empty()).then(|| self.forget_at_shutdown(started.clone()));
        self.run_in_order(jobs, &started).await;
        self.forget_starts(&started).await;
        // With slow handlers the bookkeeping is negligible, and messages taken early would wait while other lanes are idle.
        let next = if began.elapsed() < BATCH_BUDGET { taken * 2 } else { taken / 2 };
        let look_ahead = !started.is_empty() && self.settings.max_wait.is_zero() && !self.mode.is_leased();
        self.lookahead = if look_ahead { next.min(MAX_LOOKAHEAD) } else { 0 };
    }

    /// Takes a connection from the pool, unless the lane has one.
    pub(crate) async fn ensure_session(&mut self) -> Result<(), StoreError> {
        self.undo_claim_ahead().await;
        if self.session.is_none() {
            self.session = self.sessions.take().await;
        }
        if self.session.is_none() {
            self.session = Some(self.store.open().await?);
        }
        Ok(())
    }

    /// Passes a borrowed connection on to the other lanes; see [`Sessions::put`].
    pub(crate) fn return_session(&mut self, keep_new: bool) {
        self.sessions.put(self.session.take(), keep_new);
    }

    /// Ends the pause after a successful database operation.
    pub(crate) fn mark_available(&mut self) {
        self.consecutive_failures = 0;
        if self.paused.take().is_some() {
            tracing::info!(consumer = %self.consumer, lane = self.index, "the database is available again");
        }
    }

    /// Pauses consumption and reconnects with backoff. Returns `false` on shutdown. The pause lasts until an operation
    /// succeeds.
    pub(crate) async fn wait_for_database(&mut self, error: &StoreError) -> bool {
        let reason = chain(error);
        // One dead connection may just have expired, so it is not yet an outage.
        if self.consecutive_failures > 0 {
            tracing::warn!(
                consumer = %self.consumer, lane = self.index, fault = error.fault().as_str(), error = %inert(&reason),
                "the database is unavailable; pausing consumption"
            );
        } else {
            tracing::info!(
                consumer = %self.consumer, lane = self.index, fault = error.fault().as_str(), error = %inert(&reason),
                "lost the lane's database connection; reconnecting"
            );
        }
        if self.paused.is_none() {
            self.paused = Some(self.gate.pause(&reason));
            self.metrics.paused();
        }
        loop {
            self.busy.touch();
            // The first reconnect is immediate.
            if self.consecutive_failures > 0 {
                let wait = tokio::time::sleep(outage_backoff(self.consecutive_failures - 1));
                if self.stop.run_until_cancelled(wait).await.is_none() {
                    return false;
                }
            }
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
            let stop = self.stop.clone();
            match stop.run_until_cancelled(self.ensure_session()).await {
                Some(Ok(())) => return true,
                Some(Err(error)) => {
                    tracing::warn!(lane = self.index, error = %inert(chain(&error)), "the database is still unavailable");
                }
                None => return false,
            }
        }
    }
}
