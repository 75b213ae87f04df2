//! Decides whether a failed job waits, is retried or is dead-lettered, with either storage.

use std::time::Duration;

use aftercommit_core::{Diagnostics, IdSource, Next, Redelivery, inert};

use crate::environment;
use crate::failures::{Attempt, Transition};
use crate::lane::Lane;
use crate::lane::job::{Failed, Job};
use crate::lane::transaction::Recorded;
use crate::metrics::outcome::Outcome;
use crate::settle::Action;
use crate::store::{Failures, InboxStore, PartlyApplied, Session as _};

const PARTLY_APPLIED: &str =
    "its inbox record is committed, so the message may be partly applied and a replay will skip it";

impl<S: InboxStore> Lane<S> {
    pub(super) async fn fail(&mut self, job: Job, failed: Failed) {
        let Some(job) = self.defer_if_early(job, &failed).await else { return };
        self.health.record_error(&failed.error);
        if !self.breaker.record_failure(job.counter_key(), self.blocked_key(&job), &failed) {
            tracing::debug!(consumer = %self.consumer, message_id = %inert(&job.id), error = %inert(&failed.error), "a probe failed");
            self.metrics.deferred(1);
            return self.defer(job, &failed).await;
        }
        let Some(failures) = self.record_failure(&job, &failed.error).await else {
            return self.release_at_shutdown(job);
        };
        let next =
            if failed.is_final { Next::Exhausted } else { self.retry.next(failed.class, failures.count) };
        if failed.broke_transaction || matches!(next, Next::Exhausted) {
            match self.is_recorded(&job).await {
                // A retry would skip the message as a duplicate and hide what its handler left undone.
                Some(Recorded::Yes) if failed.broke_transaction => {
                    let error = format!("{}; {PARTLY_APPLIED}", failed.error);
                    return self.dead_letter(job, Failed::new(failed.class, error), failures).await;
                }
                Some(Recorded::Partly) => {
                    let error = format!("{}; {PartlyApplied}", failed.error);
                    return self.dead_letter(job, Failed::new(failed.class, error), failures).await;
                }
                // Another instance applied it while our transaction failed, so it is not dead-lettered.
                Some(Recorded::Yes) => {
                    return self
                        .settle_with(|lane, actions| lane.acknowledge(job, Outcome::Duplicate, actions));
                }
                Some(Recorded::No) => {}
                None => return self.release_at_shutdown(job),
            }
        }
        match next {
            Next::After(delay) => self.retry_after(job, failed, failures, delay).await,
            Next::Exhausted => self.dead_letter(job, failed, failures).await,
        }
    }

    /// Lets an early event wait for its predecessor. Returns the job if it has to spend an attempt.
    async fn defer_if_early(&mut self, job: Job, failed: &Failed) -> Option<Job> {
        let Some(early) = failed.early.as_ref().filter(|_| !failed.broke_transaction) else {
            return Some(job);
        };
        let timeout = early.timeout(&self.retry);
        if let Some(storage) = self.storage_of(&job) {
            return self.store_early(&storage, job, early.gap.clone(), timeout).await;
        }
        if self.early.is_overdue(&early.gap, timeout, &job.deliveries) {
            return Some(job);
        }
        self.metrics.deferred(1);
        let diagnostics = self.diagnostics(&job, failed, uncounted(0));
        self.early.hold(early, timeout, job.deliveries, &diagnostics);
        None
    }

    async fn retry_after(&mut self, job: Job, failed: Failed, failures: Failures, delay: Duration) {
        let named = self.named_delay(&failed).filter(|_| failed.early.is_none());
        let delay = named.unwrap_or(delay);
        // An early event would block the missing one.
        let blocks_key = self.keeps_order(&job) && failed.early.is_none();
        tracing::warn!(
            consumer = %self.consumer, message_id = %inert(job.counter_key()), attempt = failures.count,
            class = failed.class.as_str(), error = %inert(&failed.error), delay = ?delay, blocks_key,
            "failed to handle the message; retrying"
        );
        if let Some(storage) = self.storage_of(&job) {
            let retry = Transition::failed(Attempt::new(failed.class, &failed.error, failures), Some(delay));
            let retry = Transition { gap: failed.early.map(|early| early.gap), ..retry };
            self.store_job(&storage, job, &retry, |lane| lane.metrics.outcome(Outcome::Retried)).await;
        } else if named.is_some() {
            let diagnostics = self.diagnostics(&job, &failed, failures);
            self.wait_at_broker(job, diagnostics, delay);
        } else if self.has_tiers && self.retry.is_tier(delay) {
            let diagnostics = self.diagnostics(&job, &failed, failures);
            self.move_to_tier(job, &diagnostics, delay);
        } else {
            self.settle_with(|lane, actions| {
                lane.requeue(job, Redelivery::After(delay), Outcome::Retried, blocks_key, actions)
            });
        }
    }

    /// Dead-letters a message without a usable id, which can be neither claimed nor counted.
    pub(super) async fn dead_letter_unidentified(&mut self, job: Job, failed: Failed) {
        self.health.record_error(&failed.error);
        self.dead_letter(job, failed, uncounted(1)).await;
    }

    async fn dead_letter(&mut self, job: Job, failed: Failed, failures: Failures) {
        let id = job.id_error.is_none().then(|| job.counter_key().clone());
        if let Some(id) = &id {
            tracing::error!(
                consumer = %self.consumer, message_id = %inert(id), attempts = failures.count,
                class = failed.class.as_str(), error = %inert(&failed.error), "failed to handle the message; dead-lettering it"
            );
        } else {
            tracing::error!(consumer = %self.consumer, error = %inert(&failed.error), "the message has no usable id; dead-lettering it");
        }
        let diagnostics = self.diagnostics(&job, &failed, failures);
        if let Some(storage) = self.storage_of(&job) {
            let dead = Transition::failed(Attempt::new(failed.class, &failed.error, failures), None);
            return self
                .store_job(&storage, job, &dead, |lane| lane.settler.report_stored_dead_letter(&diagnostics))
                .await;
        }
        let key_guard = self.block_until_dead_lettered(&job);
        let action = || Action::DeadLetter {
            diagnostics: diagnostics.clone(),
            id: id.clone(),
            key_guard: key_guard.clone(),
        };
        self.settler.submit(job.deliveries.into_iter().map(|delivery| (delivery, action())).collect());
    }

    pub(super) fn diagnostics(&self, job: &Job, failed: &Failed, failures: Failures) -> Box<Diagnostics> {
        let mut diagnostics = Diagnostics::new(self.consumer.clone(), failed.class, &failed.error);
        if job.id_error.is_none() {
            diagnostics.message_id = Some(job.counter_key().as_str().to_owned());
            diagnostics.position_id =
                (self.settings.ids.source == IdSource::Position).then(|| job.id.clone());
        }
        diagnostics.event_type.clone_from(&job.message.event_type);
        diagnostics.ordering_key.clone_from(&job.key);
        diagnostics.attempts = failures.count;
        diagnostics.first_failed_at = Some(failures.first_at);
        diagnostics.last_failed_at = Some(failures.last_at);
        Box::new(diagnostics)
    }

    /// Records a failure. Returns `None` on shutdown, and the message is then released without spending an attempt.
    async fn record_failure(&mut self, job: &Job, error: &str) -> Option<Failures> {
        self.call_with_retry(&(job.counter_key(), error), |session, consumer, (id, error)| {
            session.record_failure(consumer, id, error)
        })
        .await
    }
}

/// For a message that has no counter in the database, so the local clock is used.
pub(super) fn uncounted(count: u32) -> Failures {
    let now = environment::now_utc();
    Failures::new(count, now, now)
}
