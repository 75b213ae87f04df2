//! Turns each verdict into an acknowledgement or a release, and passes failures on.

use std::time::Duration;

use aftercommit_core::{ConsumerName, Delivery, Redelivery, inert};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::dispatch::blocked::Until;
use crate::environment;
use crate::failures::{StoredRow, stored_rows};
use crate::lane::Lane;
use crate::lane::execute::conflict_backoff;
use crate::lane::job::{Failed, Job, Verdict};
use crate::lane::transaction::{Recorded, find_record};
use crate::metrics::outcome::Outcome;
use crate::settle::Action;
use crate::store::{Fault, InboxStore, Session as _, StoreError};

/// The redelivery delay of a message that conflicted too often.
const BUSY_DELAY: Duration = Duration::from_secs(1);

impl<S: InboxStore> Lane<S> {
    /// Settles the jobs. Acknowledgements go first, because recording a failure may have to wait for the database.
    /// Failures are recorded on the lane's connection, after its transaction has ended.
    pub(crate) async fn settle_jobs(&mut self, decided: Vec<(Job, Verdict)>) {
        let decided = self.remove_ambiguous(decided).await;
        let mut actions = Vec::with_capacity(decided.len());
        let mut failures = Vec::new();
        for (job, verdict) in decided {
            failures.extend(self.act_on(job, verdict, &mut actions));
        }
        // Stored rows keep every instance busy, so the duplicates from a rebalance would otherwise delay their partition for minutes.
        let is_duplicate = |(delivery, action): &(Delivery, Action)| {
            matches!(action, Action::Duplicate) && StoredRow::of(delivery).is_none()
        };
        let stores_failures = self.storage.as_ref().is_some_and(|storage| storage.stores_failures);
        if stores_failures && !actions.is_empty() && actions.iter().all(is_duplicate) {
            self.dispatch
                .refund_turns(&Vec::from_iter(actions.iter().map(|(delivery, _)| delivery.partition_hash())));
        }
        if matches!(&actions[..], [(delivery, Action::Committed | Action::Duplicate)] if StoredRow::of(delivery).is_none())
            && self.dispatch.has_backlog()
        {
            self.settler.submit_soon(actions);
        } else {
            self.settler.submit(actions);
        }
        for (job, failed) in failures {
            match self.release_after_failure(&failed).await {
                Some(verdict) => self.settle_with(|lane, actions| drop(lane.act_on(job, verdict, actions))),
                None => self.fail(job, failed).await,
            }
        }
    }

    /// Adds the actions for a verdict that needs no database. Returns a failure instead, which does.
    fn act_on(
        &mut self,
        job: Job,
        verdict: Verdict,
        actions: &mut Vec<(Delivery, Action)>,
    ) -> Option<(Job, Failed)> {
        match verdict {
            Verdict::Applied => self.acknowledge(job, Outcome::Applied, actions),
            Verdict::Rejected => self.acknowledge(job, Outcome::Rejected, actions),
            Verdict::Duplicate | Verdict::HandlerDuplicate => {
                self.acknowledge(job, Outcome::Duplicate, actions)
            }
            // These two have not failed, so they keep their place in their key's order under any retry policy.
            Verdict::Busy => {
                self.requeue(job, Redelivery::After(BUSY_DELAY), Outcome::Retried, true, actions)
            }
            Verdict::InFlight(delay) => {
                self.requeue(job, Redelivery::After(delay), Outcome::InFlight, true, actions)
            }
            Verdict::Stopped => self.release(job, Redelivery::Now, actions),
            Verdict::Failed(failed) => return Some((job, failed)),
        }
        None
    }

    /// Settles a message that failed to decode. If the inbox has its record it is a duplicate, so that a message that
    /// was already applied is never dead-lettered.
    pub(crate) async fn settle_undecodable(&mut self, job: Job, failed: Failed) {
        let Some(job) = self.hold_blocked(vec![job]).pop() else { return };
        if job.id_error.is_some() {
            return self.dead_letter_unidentified(job, failed).await;
        }
        let known = if self.stop.is_cancelled() { None } else { self.is_recorded(&job).await };
        let verdict = match known {
            Some(Recorded::Yes) => Verdict::Duplicate,
            Some(Recorded::No | Recorded::Partly) => Verdict::Failed(failed),
            None => Verdict::Stopped,
        };
        self.settle_jobs(vec![(job, verdict)]).await;
    }

    pub(super) fn acknowledge(&mut self, job: Job, outcome: Outcome, actions: &mut Vec<(Delivery, Action)>) {
        // The inbox record supersedes the lease, so there is nothing to release.
        self.held = None;
        if outcome != Outcome::Duplicate {
            self.breaker.record_success(job.counter_key(), self.admitted_at);
            self.settings.hooks.committed(&job.message);
        }
        tracing::debug!(consumer = %self.consumer, message_id = %inert(&job.id), outcome = outcome.as_str(), "handled");
        stored_rows(&job.deliveries).for_each(StoredRow::mark_handled);
        let mut outcome = outcome;
        for delivery in job.deliveries {
            self.metrics.outcome(outcome);
            let known = outcome == Outcome::Duplicate;
            actions.push((delivery, if known { Action::Duplicate } else { Action::Committed }));
            // Further deliveries of the same id in the same batch.
            outcome = Outcome::Duplicate;
        }
    }

    fn release(&mut self, job: Job, when: Redelivery, actions: &mut Vec<(Delivery, Action)>) {
        self.requeue(job, when, Outcome::Retried, self.retry.blocks_keys(), actions);
    }

    pub(super) fn requeue(
        &mut self,
        mut job: Job,
        when: Redelivery,
        outcome: Outcome,
        blocks_key: bool,
        actions: &mut Vec<(Delivery, Action)>,
    ) {
        let (when, until) = match when {
            Redelivery::Now => (Redelivery::Now, Until::Stopped),
            Redelivery::After(delay) => {
                let delay = jitter(delay.min(self.max_delay));
                (Redelivery::After(delay), Until::Due(Instant::now() + delay))
            }
        };
        // The broker redelivers lost deliveries by itself, and their outcome is counted then.
        let all = job.deliveries.len();
        job.deliveries.retain(|delivery| !delivery.is_lost());
        self.metrics.lost(all - job.deliveries.len());
        if job.deliveries.is_empty() {
            return;
        }
        job.deliveries.iter().for_each(|_| self.metrics.outcome(outcome));
        let released = if blocks_key { self.block_key(job, until) } else { job.deliveries };
        actions.extend(released.into_iter().map(|delivery| (delivery, Action::Release(when))));
    }

    pub(crate) fn release_at_shutdown(&mut self, job: Job) {
        self.settle_with(|lane, actions| lane.release(job, Redelivery::Now, actions));
    }

    pub(super) fn settle_with(&mut self, decide: impl FnOnce(&mut Self, &mut Vec<(Delivery, Action)>)) {
        let mut actions = Vec::new();
        decide(self, &mut actions);
        self.settler.submit(actions);
    }

    /// Whether the inbox has a record of the message. Returns `None` on shutdown.
    pub(super) async fn is_recorded(&mut self, job: &Job) -> Option<Recorded> {
        self.call_with_retry(&job.id, |session, consumer, id| Box::pin(find_record(session, consumer, id)))
            .await
    }

    /// Retries a session call until it succeeds. Returns `None` on shutdown.
    pub(crate) async fn call_with_retry<A: Sync + ?Sized, T: Send>(
        &mut self,
        arguments: &A,
        call: SessionCall<S, A, T>,
    ) -> Option<T> {
        let mut conflicts = 0;
        loop {
            match self.call_once(arguments, call).await {
                Ok(value) => {
                    self.mark_available();
                    return Some(value);
                }
                Err(error) if self.wait_to_retry(&error, &mut conflicts).await => {}
                Err(_) => return None,
            }
        }
    }

    /// Backs off after a conflict or an outage. Returns `false` on shutdown.
    async fn wait_to_retry(&mut self, error: &StoreError, conflicts: &mut u32) -> bool {
        if error.fault() != Fault::Conflict {
            return self.wait_for_database(error).await;
        }
        *conflicts += 1;
        conflict_backoff(&self.stop, *conflicts).await
    }

    pub(crate) async fn call_once<A: Sync + ?Sized, T: Send>(
        &mut self,
        arguments: &A,
        call: SessionCall<S, A, T>,
    ) -> Result<T, StoreError> {
        self.ensure_session().await?;
        let Some(mut session) = self.session.take() else {
            return Err(StoreError::new(Fault::Unavailable, "no connection"));
        };
        match call(&mut session, &self.consumer, arguments).await {
            Ok(value) => {
                self.session = Some(session);
                Ok(value)
            }
            Err(error) => {
                session.discard();
                Err(error)
            }
        }
    }
}

/// A session call that runs outside the handler's transaction.
type SessionCall<S, A, T> = for<'a> fn(
    &'a mut <S as InboxStore>::Session,
    &'a ConsumerName,
    &'a A,
) -> BoxFuture<'a, Result<T, StoreError>>;

/// Shortens a delay by up to 10%, so that messages that failed together are not retried together.
fn jitter(delay: Duration) -> Duration {
    use rand::RngExt as _;
    delay.mul_f64(environment::random(|rng| rng.random_range(0.9..=1.0)))
}
