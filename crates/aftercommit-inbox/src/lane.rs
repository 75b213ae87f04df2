//! A lane: a task that executes one batch at a time.
//!
//! The [scheduler](crate::scheduler) chooses the batch, and [`decide`](crate::decide) what follows a failure. In between,
//! [`prepare`](mod@prepare) groups the deliveries by id, [`crash_loop`] guards the redelivered ones, [`execute`], [`leased`] or
//! [`verified`] runs them on the lane's [`connection`], and [`settle`] acts on each verdict.

pub(crate) mod batch_size;
mod calls;
pub(crate) mod connection;
pub(crate) mod context;
mod crash_loop;
mod execute;
mod former_ids;
pub(crate) mod generated_id;
pub(crate) mod identify;
mod leased;
pub(crate) mod lookups;
pub(crate) mod missing_records;
mod other_routes;
pub(crate) mod outage;
mod plan;
mod prepare;
mod quiet;
mod rebuilt;
mod refusal;
mod repeats;
mod reused_id;
pub(crate) mod rows;
pub(crate) mod sessions;
mod settle;
pub(crate) mod shared_completion;
pub(crate) mod transaction;
mod verified;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::MessageId;
use tokio::time::{Instant, sleep, timeout};

use self::connection::Connection;
use self::context::Context;
use self::crash_loop::Isolation;
use self::lookups::LookupAhead;
use self::outage::Outage;
use self::prepare::begin;
use crate::handler::mode::Mode;
use crate::job::{Job, PreparedBatch};
use crate::lease::heartbeat::Held;
use crate::scheduler::Scheduler;

/// How often a waiting lane drops lost deliveries, for which a rebalance may be waiting.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long after an infrastructure failure a lane keeps a message that is in flight elsewhere, and so keeps consumption paused.
const MAX_OUTAGE_RECHECK: Duration = Duration::from_secs(15);

pub(crate) struct Lane {
    index: usize,
    context: Arc<Context>,
    mode: Arc<Mode>,
    connection: Connection,
    outage: Option<Outage>,
    /// In lease mode, the lease of the current message.
    held: Option<Held>,
    /// In lease mode, the job that needs a new lease after an infrastructure failure.
    rerun: Option<Job>,
    /// The counter key and the lock of a message that runs in [isolation](crash_loop).
    isolated: Option<(MessageId, Isolation)>,
    /// The rate limit's permits that an early event has left unused, because it never reached the application.
    permits: usize,
    /// How many deliveries to take next, if that is more than a batch: suspects share their bookkeeping.
    lookahead: usize,
    /// Limits the next batch after one that exceeded its time budget, because all keys of a batch wait for its slow handlers.
    take_limit: usize,
    /// Whether the current batch is one message that needed no lookup before its claim, so that the next is likely the same.
    is_single: bool,
    /// The message that was taken in order to [claim it ahead](Connection::transact), or to look it up ahead.
    next: Option<PreparedBatch>,
    lookup_ahead: Option<LookupAhead>,
}

impl Lane {
    pub(crate) fn new(index: usize, context: Arc<Context>, mode: Arc<Mode>, connection: Connection) -> Self {
        Self {
            connection,
            index,
            context,
            mode,
            outage: None,
            held: None,
            rerun: None,
            isolated: None,
            permits: 0,
            lookahead: 0,
            take_limit: usize::MAX,
            is_single: false,
            next: None,
            lookup_ahead: None,
        }
    }

    /// Runs until the scheduler is closed. This future is never aborted, so an open transaction always finishes.
    pub(crate) async fn run(mut self) {
        let context = Arc::clone(&self.context);
        while !context.stop.is_cancelled() {
            let max = context.batch_size.get().max(self.lookahead).min(self.take_limit);
            self.take_limit = self.take_limit.saturating_mul(2);
            let Some(deliveries) = context.dispatch.take(self.index, max, context.settings.max_wait).await
            else {
                return;
            };
            let _busy = self.connection.busy.enter();
            let deliveries = self.store_blocked(deliveries).await;
            self.process(begin(deliveries, &context)).await;
            while let Some(mut next) = self.next.take() {
                for job in &mut next.jobs {
                    job.deliveries = self.store_blocked(std::mem::take(&mut job.deliveries)).await;
                }
                next.jobs.retain(|job| !job.deliveries.is_empty());
                self.process(next).await;
            }
            self.connection.release().await;
        }
    }

    async fn process(&mut self, mut batch: PreparedBatch) {
        self.is_single =
            batch.jobs.len() == 1 && self.context.settings.max_batch == 1 && !self.mode.is_leased();
        self.context.metrics.prepared(&batch);
        if batch.lost > 0 {
            self.context.dispatch.update(Scheduler::drop_lost);
        }
        for (reason, job) in self.context.admit(self.index, &mut batch.jobs) {
            self.move_on(job, reason).await;
        }
        if !batch.jobs.is_empty() {
            let began = Instant::now();
            let jobs = self.skip_former_ids(batch.jobs).await;
            let jobs = self.skip_second_inbox(jobs).await;
            let jobs = self.mark_rebuilt(jobs).await;
            let jobs = self.leave_other_routes(jobs).await;
            match &*Arc::clone(&self.mode) {
                Mode::Transactional(_) => self.process_by_rebuild(jobs).await,
                Mode::Leased(leasing) => self.process_leased(leasing, jobs).await,
            }
            self.context.metrics.seconds.record(began.elapsed());
        }
        let next = self.next.as_ref();
        self.context.dispatch.update(|scheduler, now| scheduler.finish(self.index, &batch.ids, next, now));
        self.connection.stop_trying();
        self.outage = None;
    }

    /// Returns the jobs that are not behind a failed one of their key. The scheduler gets the others back.
    fn unblocked(&self, mut jobs: Vec<Job>) -> Vec<Job> {
        self.context.dispatch.lock().requeue_blocked(self.index, &mut jobs);
        jobs
    }

    /// Returns `None` if the lane is stopping or the jobs are lost.
    async fn wait_for_rate_limit(&mut self, jobs: &[Job]) -> Option<()> {
        let permits = jobs.len().saturating_sub(self.permits);
        self.permits = self.permits.saturating_sub(jobs.len());
        let Some(limiter) = self.context.limiter.clone().filter(|_| permits > 0) else { return Some(()) };
        self.wait(jobs, limiter.acquire(permits)).await
    }

    /// Returns the message that was taken ahead to the scheduler.
    fn put_back_next(&mut self) {
        let Some(batch) = self.next.take() else { return };
        let context = &*self.context;
        context.metrics.lost(batch.lost);
        context.dispatch.put_back(batch.jobs.into_iter().flat_map(|job| job.deliveries).collect());
        context.dispatch.update(|scheduler, now| scheduler.leave(&batch.ids, now));
    }

    /// Waits after a handler's failure. A crash meanwhile is not the message's fault.
    async fn back_off(&mut self, jobs: &[Job], delay: Duration) {
        self.connection.rule_out_outage();
        self.end_isolation().await;
        self.wait(jobs, sleep(delay)).await;
    }

    /// Waits without looking stuck or keeping a connection. Returns `None` if the lane is stopping or the jobs are lost.
    async fn wait<T>(&mut self, jobs: &[Job], until: impl Future<Output = T>) -> Option<T> {
        self.connection.release().await;
        let mut until = std::pin::pin!(until);
        let stop = self.connection.stop();
        while jobs.iter().any(|job| job.has_effect || !job.is_lost()) {
            self.connection.busy.touch();
            if let Ok(result) = stop.run_until_cancelled(timeout(CHECK_INTERVAL, &mut until)).await? {
                return Some(result);
            }
            self.context.dispatch.update(Scheduler::drop_lost);
        }
        None
    }
}
