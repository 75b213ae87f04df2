//! A verified consumer's steps after a call that has left messages without inbox records.
//!
//! A success without a record must not be repeated, even after a crash or for another copy of the message. So it is recorded in the
//! message's lease first, and only the replay of its dead letter removes that.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::FailureClass;
use aftercommit_core::driver::{backoff, chain, inert};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Lane;
use super::verified::sorted_ids;
use crate::handler::Handled;
use crate::job::{Failed, Job, Verdict};
use crate::lease::store::UNVERIFIED;
use crate::lease::{Leasing, PastCall, RECORD_WAIT, new_token};

const FIRST_LOOKUP_DELAY: Duration = Duration::from_millis(5);
const MAX_LOOKUP_DELAY: Duration = Duration::from_millis(500);

/// This many calls in a row that succeed without a record pause the consumer. A batch is one call, because one bad message can
/// roll it back.
const PAUSE_AFTER: usize = 3;

const LATE_RECORD: &str = "the application reported success before it committed; if such a commit fails, its message becomes a dead \
    letter, so respond only after the commit";
const NO_RECORD: &str = "the application reported success, but committed no inbox record, so its work may have been done. If it was, \
    discard the dead letter; otherwise fix the application, and replay it with --force";
const PAUSE_REASON: &str = "the application reported success for several messages in a row, but committed no inbox record. It must insert \
    the record into inbox_messages of this database, in the transaction of its work, and commit before it responds. Fix that and run \
    `aftercommit consumer resume`, which repeats none of them; `aftercommit dlq list --class unverified` lists them";

/// Counts a run's calls that have succeeded without a record, and during or after which no other has succeeded with one.
#[derive(Default)]
pub(crate) struct UnverifiedCalls(Mutex<Series>);

#[derive(Default)]
struct Series {
    last_success: Option<Instant>,
    calls: usize,
}

impl UnverifiedCalls {
    pub(super) fn record_success(&self) {
        *self.0.lock() = Series { last_success: Some(Instant::now()), calls: 0 };
    }

    fn record(&self, began: Instant) {
        let mut series = self.0.lock();
        series.calls += usize::from(series.last_success < Some(began));
    }

    fn is_series(&self) -> bool {
        self.0.lock().calls >= PAUSE_AFTER
    }
}

/// The failure of a message whose call has succeeded without a record.
pub(super) fn unverified() -> Failed {
    Failed { is_final: true, ..Failed::new(FailureClass::Unverified, NO_RECORD) }
}

impl Lane {
    /// Records a failed call that had no lease, so that the next one has the next number.
    pub(super) async fn count_call(&mut self, leasing: &Leasing, jobs: &[Job]) {
        self.record_call(leasing, jobs, PastCall { wait: Duration::ZERO, unverified_token: None }).await;
    }

    pub(super) async fn mark_unverified(&mut self, leasing: &Leasing, jobs: &mut [Job]) {
        if jobs.is_empty() {
            return;
        }
        jobs.iter_mut().for_each(|job| job.has_effect = true);
        let unverified_token = Some(new_token() + UNVERIFIED);
        self.record_call(leasing, jobs, PastCall { wait: RECORD_WAIT, unverified_token }).await;
        self.held = None;
    }

    async fn record_call(&mut self, leasing: &Leasing, jobs: &[Job], call: PastCall) {
        let arguments = (&leasing.store, sorted_ids(jobs), call);
        self.connection
            .call(&arguments, |session, consumer, (store, ids, call)| {
                store.record_call(session, consumer, ids, call)
            })
            .await;
    }

    /// Settles the [marked](Self::mark_unverified) jobs of a successful call that `began` then.
    pub(super) async fn await_early_response(&mut self, jobs: Vec<Job>, handled: Handled, began: Instant) {
        let context = Arc::clone(&self.context);
        context.unverified_calls.record(began);
        let size = jobs.len();
        let missing = self.await_records(jobs, RECORD_WAIT, handled).await;
        if missing.len() < size && !self.connection.stop().is_cancelled() {
            context
                .record_warning
                .call_once(|| tracing::warn!(consumer = %context.consumer, "{LATE_RECORD}"));
        }
        if missing.is_empty() {
            return;
        }
        // Each of them was sent, so none may wait behind another as if it had not been.
        self.settle_jobs(missing.into_iter().map(|job| (job, Verdict::Failed(unverified()))).collect()).await;
        if context.unverified_calls.is_series() {
            self.pause_consumer().await;
        }
    }

    /// Keeps every instance from repeating a call that may still be running, for one lease duration. Returns the jobs that have no
    /// record by then. The lane takes nothing else meanwhile, so that a slow application gets no further load.
    pub(super) async fn await_late_commit(&mut self, leasing: &Leasing, jobs: Vec<Job>) -> Vec<Job> {
        let wait = self.context.settings.lease;
        if let Some(held) = &mut self.held {
            held.cooldown = wait;
            self.release_lease().await;
        } else {
            self.record_call(leasing, &jobs, PastCall { wait, unverified_token: None }).await;
        }
        // The database now has all that another instance needs to know.
        self.connection.is_completing = false;
        self.await_records(jobs, wait, Handled::Applied).await
    }

    /// Settles each job as its record appears, and returns those that have none after `wait`. If the lane stops first, it releases them.
    async fn await_records(&mut self, mut jobs: Vec<Job>, wait: Duration, handled: Handled) -> Vec<Job> {
        let deadline = Instant::now() + wait;
        let mut lookups = 0_u32;
        while !jobs.is_empty() && Instant::now() < deadline {
            let delay = backoff::delay(lookups, FIRST_LOOKUP_DELAY, MAX_LOOKUP_DELAY);
            lookups = lookups.saturating_add(1);
            let has_waited = self.wait(&jobs, sleep(delay)).await.is_some();
            let lookup = if has_waited { self.verify(&jobs).await } else { None };
            let Some(lookup) = lookup else {
                self.settle_each(jobs, || Verdict::Stopped).await;
                return Vec::new();
            };
            let recorded = jobs.extract_if(.., |job| lookup.records.contains_key(&job.id)).collect();
            self.settle_committed(recorded, &lookup, || handled.into()).await;
        }
        jobs
    }

    /// If that fails, the next such call tries again.
    async fn pause_consumer(&mut self) {
        // The pause takes a connection of its own.
        self.connection.release_for_call().await;
        let context = &*self.context;
        let consumer = &context.consumer;
        // Another lane has paused it, and the operator may have resumed it since.
        if context.stop.is_cancelled() && !context.health.stop.is_cancelled() {
            return;
        }
        match self.connection.store.consumer_control().pause(consumer, PAUSE_REASON).await {
            Ok(_) if context.health.pause.set_by_operator(true) => {
                tracing::error!(%consumer, reason = PAUSE_REASON, "paused the consumer");
                context.health.record_error(PAUSE_REASON);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::error!(%consumer, reason = PAUSE_REASON, error = %inert(chain(&error)), "failed to pause the consumer");
            }
        }
    }
}
