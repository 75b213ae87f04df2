//! Runs a lane's jobs, one transaction after another.
//!
//! Order within a key: a key has one lane at a time, and a lane has one batch. So it is enough that the lane starts no job behind
//! a failed one of the same key, and passes the blocked jobs to the dispatch before it takes the next batch.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Delivery, backoff, chain, inert};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::dispatch::blocked::{DeadLetterGuard, Until};
use crate::handler::call::AnyHandler;
use crate::handler::mode::Mode;
use crate::lane::Lane;
use crate::lane::claim_ahead::take_next;
use crate::lane::job::{Failed, Job};
use crate::lane::plan::{BatchPlan, Group};
use crate::lane::transaction::{Transaction, TransactionEnd};
use crate::store::{Fault, InboxStore, PartlyApplied, Session, StoreError};

impl<S: InboxStore> Lane<S> {
    /// Handles decoded jobs and settles them.
    pub(crate) async fn run_jobs(&mut self, jobs: Vec<Job>) {
        match self.mode.clone() {
            Mode::Transactional(handler) => self.run_transactions(&handler, jobs).await,
            Mode::Leased(leasing) => {
                for job in jobs {
                    self.run_leased(&leasing, job).await;
                }
            }
        }
    }

    /// Runs transactions until each job has a verdict. Each transaction's jobs are settled before the next begins, so
    /// that a slow handler delays no earlier acknowledgement.
    pub(crate) async fn run_transactions(&mut self, handler: &AnyHandler<S>, jobs: Vec<Job>) {
        let mut plan = BatchPlan::new(jobs);
        while let Some(mut group) = plan.next(self.batch_size.get()) {
            if self.stop.is_cancelled() {
                plan.stop(group);
                break;
            }
            group.jobs = self.hold_blocked(group.jobs);
            if group.jobs.is_empty() {
                continue;
            }
            if !self.mode.is_leased() && !self.wait_for_rate_limit(&group.jobs).await {
                plan.rerun(group);
                continue;
            }
            self.busy.touch();
            let started = Instant::now();
            match self.transact(handler, &group).await {
                TransactionEnd::Committed { verdicts, wrote, .. } => {
                    self.mark_available();
                    self.outage = None;
                    self.load.record(verdicts.len(), started.elapsed());
                    if wrote {
                        self.metrics.committed(verdicts.len());
                        self.batch_size.committed(verdicts.len(), started.elapsed());
                    }
                    if verdicts.len() < group.jobs.len() && self.dispatch.lanes() > 1 {
                        self.take_limit = verdicts.len().max(1);
                    }
                    plan.close(group, verdicts);
                }
                TransactionEnd::Failed { job, failed, slow } => {
                    if slow {
                        self.batch_size.contended(group.jobs.len());
                    }
                    // The call may have lost the connection. If no new one can be opened, the database may have caused
                    // the failure, so no attempt is spent.
                    match self.ensure_session().await {
                        Ok(()) => plan.after_failure(group, job, failed),
                        Err(error) => self.after_fault(&mut plan, group, error, false).await,
                    }
                }
                TransactionEnd::Infrastructure(failed) => {
                    self.mark_available();
                    self.wait_for_infrastructure(&group.jobs, &failed).await;
                    plan.after_outage(group, true, &StoreError::new(Fault::Unavailable, failed.error));
                }
                TransactionEnd::Unavailable { explicit, error } => {
                    self.metrics.fault(error.fault());
                    if self.wait_for_database(&error).await {
                        plan.after_outage(group, explicit, &error);
                    } else {
                        plan.stop(group);
                    }
                }
                TransactionEnd::Store { error, handled } => {
                    self.after_fault(&mut plan, group, error, handled).await;
                }
            }
            let mut done = plan.take_done();
            if let Some(job) = self.retry_completion(&mut done).await {
                plan = BatchPlan::new(vec![job]);
            }
            self.settle_jobs(done).await;
        }
        // Jobs that `next` found to be lost, or that the shutdown prevented from starting.
        let done = plan.take_done();
        self.settle_jobs(done).await;
    }

    async fn transact(&mut self, handler: &AnyHandler<S>, group: &Group) -> TransactionEnd {
        self.claimed_ahead.take_if(|id| matches!(&group.jobs[..], [job] if job.id == *id));
        if let Err(error) = self.ensure_session().await {
            return TransactionEnd::Store { error, handled: false };
        }
        let may_claim_ahead = self.may_claim_ahead();
        let expiry = self.session.as_ref().and_then(Session::expires_at);
        let transaction = Transaction {
            store: &*self.store,
            handler,
            consumer: &self.consumer,
            spans: (!self.mode.is_leased()).then_some(&*self.spans),
            deadline: self.settings.deadline,
            busy: &self.busy,
            stop: &self.stop,
        };
        let mut next = || {
            // The lane replaces an expired session only between transactions.
            let is_expired = expiry.is_some_and(|at| Instant::now().into_std() >= at);
            let is_wanted = may_claim_ahead && !is_expired && !self.stop.is_cancelled();
            is_wanted.then(|| {
                take_next((&self.dispatch, self.index), &self.settings, &self.consumer, &mut self.next)
            })?
        };
        let ended = transaction.run(&mut self.session, &group.jobs, &mut next).await;
        match ended {
            TransactionEnd::Committed { has_claimed_next: true, .. } => {
                self.claimed_ahead = self.next.as_ref().and_then(|next| next.ids.first().cloned());
            }
            TransactionEnd::Committed { .. } => {}
            _ => self.put_back_next(),
        }
        ended
    }

    /// `handled`: whether a handler had run, and so may have caused the error.
    async fn after_fault(
        &mut self,
        plan: &mut BatchPlan,
        mut group: Group,
        error: StoreError,
        handled: bool,
    ) {
        self.metrics.fault(error.fault());
        match error.fault() {
            Fault::Conflict => {
                tracing::debug!(error = %inert(chain(&error)), reruns = group.reruns, "the transaction conflicted");
                self.batch_size.contended(group.jobs.len());
                if conflict_backoff(&self.stop, group.reruns).await {
                    plan.after_conflict(group, handled, &error);
                } else {
                    plan.stop(group);
                }
            }
            Fault::Aborted | Fault::Refused => {
                let broke_transaction = error.fault() == Fault::Aborted;
                let is_partly_applied = PartlyApplied::is_cause_of(&error);
                if is_partly_applied && handled {
                    // The handler has also committed the messages before its own.
                    group.after_unknown_commit();
                }
                // The dead letter adds that source.
                let cause = if is_partly_applied { error.to_string() } else { chain(&error) };
                plan.after_failure(group, None, Failed { broke_transaction, ..Failed::transient(cause) });
            }
            Fault::Unavailable | Fault::Full | Fault::Unknown | Fault::Unsafe | Fault::Schema => {
                if error.fault() == Fault::Unknown {
                    group.after_unknown_commit();
                }
                let recovered = self.wait_for_database(&error).await;
                // A handler can kill its connection, but does not cause a bad setting, a missing table or a full disk.
                let may_be_handler = handled && matches!(error.fault(), Fault::Unavailable | Fault::Unknown);
                match recovered {
                    true if may_be_handler => plan.after_outage(group, false, &error),
                    true => plan.rerun(group),
                    false => plan.stop(group),
                }
            }
        }
    }

    /// Whether later messages of its key have to wait for this one.
    pub(crate) fn keeps_order(&self, job: &Job) -> bool {
        self.blocked_key(job).is_some()
    }

    /// The key that a failure of this job blocks.
    pub(super) fn blocked_key<'a>(&self, job: &'a Job) -> Option<&'a [u8]> {
        job.key.as_deref().filter(|_| self.retry.blocks_keys())
    }

    /// Holds back the jobs that wait for their key or for the circuit breaker, and returns the others.
    pub(crate) fn hold_blocked(&mut self, mut jobs: Vec<Job>) -> Vec<Job> {
        if self.must_return_jobs() {
            self.returned.append(&mut jobs);
        }
        if self.blocked.is_empty() {
            return jobs;
        }
        let (behind, free): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|job| self.blocked.has(job.key.as_deref()));
        for job in behind {
            // Its key is blocked, so all of its deliveries are kept.
            let _none = self.block_key(job, Until::Due(Instant::now()));
        }
        free
    }

    /// Blocks the key of a job that will be retried, and holds its deliveries. Returns them instead if it has no key.
    pub(crate) fn block_key(&mut self, job: Job, until: Until) -> Vec<Delivery> {
        let Some(key) = job.key.as_deref() else { return job.deliveries };
        self.blocked.block(key, until, job.deliveries, &self.metrics);
        Vec::new()
    }

    /// Blocks the key of a message being dead-lettered, until the returned guard is dropped.
    pub(crate) fn block_until_dead_lettered(&mut self, job: &Job) -> Option<Arc<DeadLetterGuard>> {
        let key = self.blocked_key(job)?;
        let (key_guard, until) = self.dispatch.dead_letter_guard(self.index);
        self.blocked.block(key, until, Vec::new(), &self.metrics);
        Some(key_guard)
    }
}

/// Backs off between conflicting transactions. Returns `false` on shutdown.
pub(crate) async fn conflict_backoff(stop: &CancellationToken, step: u32) -> bool {
    let (initial, max) = (Duration::from_millis(2), Duration::from_millis(500));
    let wait = tokio::time::sleep(backoff::delay(step, initial, max));
    stop.run_until_cancelled(wait).await.is_some()
}
