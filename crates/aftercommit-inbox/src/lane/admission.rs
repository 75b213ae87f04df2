//! Where a lane waits before it handles messages: for the circuit breaker, the rate limit, or the end of an outage.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::inert;
use tokio::time::{sleep, timeout};

use crate::backoff::outage_backoff;
use crate::breaker::Admission;
use crate::lane::Lane;
use crate::lane::job::{Failed, Job};
use crate::store::InboxStore;

/// How often a waiting lane drops lost deliveries, for which a rebalance may be waiting.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl<S: InboxStore> Lane<S> {
    /// Defers the jobs that may not run yet, and returns the others.
    pub(super) async fn admit(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        let mut jobs = self.defer_until_due(jobs).await;
        // A batch that was taken before the breaker opened is returned by `hold_blocked`.
        let ([job], true) = (&jobs[..], self.breaker.is_open()) else { return jobs };
        let (breaker, key) = (Arc::clone(&self.breaker), self.blocked_key(job));
        match self.wait(&jobs, breaker.admit(job.counter_key(), key)).await {
            Some(Admission::Handle(probe)) => self.probe = probe,
            Some(Admission::Defer) => {
                if let Some(job) = jobs.pop() {
                    self.defer(job, &Failed::transient("the circuit breaker is open")).await;
                }
            }
            None => self.returned.append(&mut jobs),
        }
        jobs
    }

    /// Whether the rest of the batch returns to the dispatch. A lease handler's message was admitted before it was leased.
    pub(super) fn must_return_jobs(&self) -> bool {
        !self.returned.is_empty() || !self.mode.is_leased() && self.probe.is_none() && self.breaker.is_open()
    }

    /// Returns `false` if the lane is stopping or the jobs are lost.
    pub(crate) async fn wait_for_rate_limit(&mut self, jobs: &[Job]) -> bool {
        let Some(limiter) = self.limiter.clone() else { return true };
        self.wait(jobs, limiter.acquire(jobs.len())).await.is_some()
    }

    /// Pauses consumption after an infrastructure failure, and backs off. The lane keeps the jobs, and so their keys' order.
    pub(crate) async fn wait_for_infrastructure(&mut self, jobs: &[Job], failed: &Failed) {
        tracing::warn!(
            consumer = %self.consumer, lane = self.index, error = %inert(&failed.error),
            "the handler reports an infrastructure failure; pausing consumption"
        );
        self.health.record_error(&failed.error);
        if self.outage.is_none() {
            self.metrics.paused();
        }
        let reruns = self.outage.as_ref().map_or(0, |(_, reruns)| reruns.saturating_add(1));
        self.outage = Some((self.handler_gate.pause(&readable(&failed.error, MAX_ERROR)), reruns));
        let delay = outage_backoff(reruns).max(self.named_delay(failed).unwrap_or_default());
        self.wait(jobs, sleep(delay)).await;
    }

    /// Waits without looking stuck or keeping a borrowed connection. Returns `None` if the lane is stopping or the jobs are lost.
    pub(crate) async fn wait<T>(&mut self, jobs: &[Job], until: impl Future<Output = T>) -> Option<T> {
        self.undo_claim_ahead().await;
        self.return_session(true);
        let mut until = std::pin::pin!(until);
        while jobs.iter().any(|job| job.has_effect || !job.is_lost()) {
            self.busy.touch();
            if let Ok(result) = self.stop.run_until_cancelled(timeout(CHECK_INTERVAL, &mut until)).await? {
                return Some(result);
            }
            self.metrics.lost(self.dispatch.drop_lost());
        }
        None
    }
}
