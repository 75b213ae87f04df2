//! Acts on verdicts: acknowledges a job, or records its failure and moves it into the state that [`decide`](crate::decide) chooses.

use aftercommit_core::Delivery;

use super::Lane;
use super::reused_id::ReusedId;
use super::transaction::find_record;
use crate::batch_members::remove_ambiguous;
use crate::decide::{Reason, State};
use crate::failures::{StoredRow, stored_rows};
use crate::job::{Failed, Job, Recorded, Verdict, unrecorded};
use crate::lease::{Refused, Throttled};
use crate::metrics::outcome::Outcome;
use crate::store::{ClaimHeld, Failures, PartlyApplied, is_caused_by};

const PARTLY_APPLIED: &str =
    "its inbox record is committed, so the message may be partly applied and a replay will skip it";
const RECORDED_BY_CALLEE: &str = "the application has committed the inbox record all the same, possibly without the work, or for a \
    concurrent copy. A replay skips the message; if the work is missing, first delete its row from inbox_messages";

impl Lane {
    /// Acknowledgements go first, because recording a failure may have to wait for the database.
    pub(super) async fn settle_jobs(&mut self, mut decided: Vec<(Job, Verdict)>) {
        remove_ambiguous(&mut self.connection, &self.context, &mut decided).await;
        let mut handled = Vec::with_capacity(decided.len());
        let mut others = Vec::new();
        for (job, verdict) in decided {
            match verdict {
                Verdict::Applied => handled.push((job, Outcome::Applied)),
                Verdict::Rejected => handled.push((job, Outcome::Rejected)),
                Verdict::Duplicate | Verdict::HandlerDuplicate => handled.push((job, Outcome::Duplicate)),
                Verdict::Failed(failed) => others.push((job, Err(failed))),
                Verdict::Busy => others.push((job, Ok(Reason::Busy))),
                Verdict::InFlight(delay) => others.push((job, Ok(Reason::InFlight(delay)))),
                Verdict::Stopped => others.push((job, Ok(Reason::Stopped))),
            }
        }
        if !handled.is_empty() {
            // The inbox record supersedes the lease, so there is nothing to release.
            self.held = None;
            self.context.acknowledge(handled);
        }
        for (job, reason) in others {
            let reason = match reason {
                Ok(reason) => reason,
                Err(failed) => self.record(&job, failed).await.unwrap_or(Reason::Stopped),
            };
            self.move_on(job, reason).await;
        }
    }

    /// Settles a message that failed to decode. If the inbox has its record it is a duplicate, so that a message that
    /// was already applied is never dead-lettered.
    pub(super) async fn settle_undecodable(&mut self, job: Job, failed: Failed) {
        let Some(job) = self.unblocked(vec![job]).pop() else { return };
        if job.id_error.is_some() {
            // It can be neither claimed nor counted.
            self.context.health.record_failure(&job, &failed);
            let failed = Failed { is_final: true, ..failed };
            return self.move_on(job, Reason::Attempt(failed, unrecorded(1), Recorded::No)).await;
        }
        let known = if self.context.stop.is_cancelled() {
            None
        } else {
            self.connection.call_unless(is_caused_by::<ClaimHeld>, &job.id, find_record).await
        };
        let verdict = match known {
            Some(Ok(Recorded::Yes)) => self.verdict_of_recorded(&job).await,
            Some(Ok(Recorded::No | Recorded::Partly)) => Verdict::Failed(failed),
            Some(Err(_)) => Verdict::Busy,
            None => Verdict::Stopped,
        };
        self.settle_jobs(vec![(job, verdict)]).await;
    }

    /// Moves a job that was not applied into its next state.
    pub(super) async fn move_on(&mut self, mut job: Job, reason: Reason) {
        // Early events of one aggregate can run in several lanes, one of which abandons their stored key. Unless the other rows record
        // their attempts, they run again without a delay.
        let has_spent_attempt = matches!(reason, Reason::Attempt(..));
        // A redelivery would be skipped as a duplicate, so only this dead letter can show that the callee's work may be missing.
        let is_only_report = matches!(&reason, Reason::Attempt(failed, _, Recorded::Yes) if failed.broke_transaction)
            && self.mode.is_verified();
        let is_lost = |delivery: &mut Delivery| {
            let records_attempt =
                has_spent_attempt && StoredRow::of(delivery).is_some_and(StoredRow::is_leased);
            delivery.is_lost() && !records_attempt && !is_only_report
        };
        // The broker redelivers lost deliveries by itself, and their outcome is counted then.
        self.context.metrics.lost(job.deliveries.extract_if(.., is_lost).count());
        if job.deliveries.is_empty() {
            return;
        }
        let state = self.context.decide(&job, &reason);
        match self.store_rows(&job, &reason, state).await {
            Some(()) if matches!(state, State::DeadLetter { .. }) && self.has_lost_rows(&job).await => {
                self.context.enter(self.index, job, &reason, State::Acknowledged);
            }
            Some(()) => {
                if reason.failed().is_some_and(|failed| failed.is_unconfirmed_refusal) {
                    self.announce_refusal();
                }
                self.context.enter(self.index, job, &reason, state);
            }
            None => self.context.enter(self.index, job, &Reason::Stopped, State::Queued),
        }
    }

    /// Records a failure after its transaction has ended, and gathers what the decision needs. Returns `None` on shutdown.
    async fn record(&mut self, job: &Job, mut failed: Failed) -> Option<Reason> {
        // A handler's own COMMIT clears the lease too, and the lookup below finds its inbox record.
        let was_taken_over = !self.release_lease().await?;
        if failed.is_caused_by::<ReusedId>() {
            // The counters of its id are those of the other message.
            self.context.health.record_failure(job, &failed);
            return Some(Reason::Attempt(failed, unrecorded(1), Recorded::No));
        }
        if was_taken_over && !failed.broke_transaction {
            return Some(Reason::InFlight(self.lease_lost(&failed)));
        }
        let context = &*self.context;
        if let Some(early) = failed.early.as_ref().filter(|_| !failed.broke_transaction) {
            let timeout = early.timeout(&context.policy.retry);
            let is_overdue = if context.storage_for(job).is_some() {
                stored_rows(&job.deliveries).any(|row| row.expired_gap == Some(early.gap.last_applied))
            } else {
                context.remaining_delay(job).is_none()
                    && context.dispatch.update(|it, now| it.record_gap(job, &early.gap, timeout, now))
            };
            if !is_overdue {
                return Some(Reason::Early(failed, timeout));
            }
        }
        context.health.record_failure(job, &failed);
        if failed.is_caused_by::<Throttled>() && !failed.broke_transaction {
            return Some(Reason::Uncounted(failed));
        }
        if context.settings.breaker.selects(job, &failed) && !self.spends_attempt(job, &mut failed).await {
            self.connection.rule_out_outage();
            return Some(Reason::Uncounted(failed));
        }
        let failures = match failed.recorded.take() {
            Some(failures) => *failures,
            None => self.spend_attempt(job, &failed.error).await?,
        };
        let broke_transaction = failed.broke_transaction;
        let mut reason = Reason::Attempt(failed, failures, Recorded::No);
        let needs_lookup =
            broke_transaction || matches!(self.context.decide(job, &reason), State::DeadLetter { .. });
        if needs_lookup && let Reason::Attempt(failed, _, recorded) = &mut reason {
            *recorded = match self.mode.is_verified() {
                true if self.verify(std::slice::from_ref(job)).await?.records.contains_key(&job.id) => {
                    Recorded::Yes
                }
                true => Recorded::No,
                false => self.connection.call(&job.id, find_record).await?,
            };
            // Another instance has meanwhile handled this message, or one of another type with its id.
            if *recorded == Recorded::Yes && !broke_transaction {
                match self.verdict_of_recorded(job).await {
                    Verdict::Duplicate => {}
                    Verdict::Failed(reused) => return Some(Reason::Attempt(reused, failures, Recorded::No)),
                    Verdict::Busy => return Some(Reason::Busy),
                    _ => return None,
                }
            }
            match recorded {
                Recorded::No => {}
                Recorded::Yes if self.mode.is_verified() => {
                    failed.error = format!("{}; {RECORDED_BY_CALLEE}", failed.error);
                }
                Recorded::Yes => failed.error = format!("{}; {PARTLY_APPLIED}", failed.error),
                Recorded::Partly => failed.error = format!("{}; {PartlyApplied}", failed.error),
            }
        }
        Some(reason)
    }

    /// Reports a failure that may be an outage to the circuit breaker, which decides whether it counts.
    async fn spends_attempt(&mut self, job: &Job, failed: &mut Failed) -> bool {
        let is_counted = if failed.is_caused_by::<Refused>() {
            self.record_refusal(job, failed).await
        } else {
            failed.is_provisional = self.is_source_quiet(job).await;
            self.context.dispatch.update(|scheduler, now| {
                if failed.is_provisional {
                    scheduler.record_provisional(job, now);
                    return true;
                }
                scheduler.record_failure(job, &failed.error, now)
            })
        };
        self.context.breaker_result.notify_one();
        is_counted
    }

    pub(super) async fn spend_attempt(&mut self, job: &Job, error: &str) -> Option<Failures> {
        let arguments = (job.counter_key(), error);
        self.connection
            .call(&arguments, |session, consumer, (id, error)| session.record_failure(consumer, id, error))
            .await
    }
}
