//! Runs a lane's jobs, one transaction after another.
//!
//! Order within a key: a key has one lane at a time, and a lane has one batch. So it is enough that the lane starts no job behind
//! a failed one of the same key, and returns the blocked jobs to the scheduler before it takes the next batch.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use tokio::time::Instant;

use super::plan::{BatchPlan, Group};
use super::prepare::begin_ahead;
use super::transaction::TransactionEnd;
use super::{Lane, MAX_OUTAGE_RECHECK};
use crate::handler::call::AnyHandler;
use crate::handler::mode::Mode;
use crate::job::{Failed, Job};
use crate::store::{ClaimHeld, Fault, PartlyApplied, StoreError, is_caused_by};

impl Lane {
    /// Handles decoded jobs and settles them.
    pub(super) async fn run_jobs(&mut self, jobs: Vec<Job>) {
        match &*Arc::clone(&self.mode) {
            Mode::Transactional(handler) => {
                self.run_transactions(handler, jobs).await;
            }
            Mode::Leased(leasing) if jobs.iter().all(|job| job.is_ignored) => {
                self.run_transactions(&leasing.ignore, jobs).await;
            }
            Mode::Leased(leasing) if leasing.is_verified => self.run_verified(leasing, jobs).await,
            Mode::Leased(leasing) => {
                for job in jobs {
                    self.run_leased(leasing, job).await;
                }
            }
        }
    }

    /// Runs transactions until each job has a verdict. Each transaction's jobs are settled before the next begins, so
    /// that a slow handler delays no earlier acknowledgement. Returns a job whose call has been prepared, and which has none yet.
    pub(super) async fn run_transactions(&mut self, handler: &AnyHandler, jobs: Vec<Job>) -> Option<Job> {
        let mut plan = BatchPlan::new(jobs);
        // Another message of the batch may succeed during a reported outage, because it does not need the dependency.
        let mut reported_by = None;
        let mut waits_until = Instant::now();
        while let Some(mut group) = plan.next(self.context.batch_size.get()) {
            if self.connection.stop().is_cancelled() {
                plan.stop(group);
                break;
            }
            group.jobs = self.unblocked(group.jobs);
            if group.jobs.is_empty() {
                continue;
            }
            // A success shows only what worked when its call began. A lease handler, or an unanswered commit, had its call earlier.
            if !self.mode.is_leased() && !group.unknown {
                let admissions = group.jobs.iter_mut().filter_map(|job| job.admission.as_mut());
                admissions.for_each(|admission| admission.at = Instant::now());
            }
            let Some((ended, took)) = self.transact(handler, &group.jobs).await else {
                plan.rerun(group);
                continue;
            };
            match ended {
                TransactionEnd::Committed { verdicts, wrote, .. } => {
                    self.context.load.record(verdicts.len(), took);
                    if wrote {
                        self.context.metrics.committed(verdicts.len());
                        self.context.batch_size.committed(verdicts.len(), took);
                    }
                    if verdicts.len() < group.jobs.len() && self.context.dispatch.lanes() > 1 {
                        self.take_limit = verdicts.len().max(1);
                    }
                    plan.close(group, verdicts);
                }
                TransactionEnd::Prepared => {
                    self.connection.rule_out_outage();
                    if reported_by.is_some() {
                        self.outage = None;
                    }
                    return group.jobs.pop();
                }
                TransactionEnd::Failed { job, failed, slow } => {
                    if failed.early.is_some()
                        && let Some(index) = job
                    {
                        self.permits += group.jobs.len() - index;
                    }
                    if slow {
                        self.context.batch_size.contended(group.jobs.len());
                    }
                    // The call may have lost the connection. If no new one can be opened, the database may have caused
                    // the failure, so no attempt is spent.
                    match self.connection.open().await {
                        Ok(()) => {
                            // The claim succeeded, so an earlier outage has ended.
                            self.connection.stop_trying();
                            plan.after_failure(group, job, failed);
                        }
                        Err(error) => self.after_fault(&mut plan, group, error, false).await,
                    }
                }
                TransactionEnd::Infrastructure { job, failed } => {
                    // Where the job is unknown, only the last one's result shows that none of them fails any more.
                    let job = job.and_then(|index| group.jobs.get(index)).or(group.jobs.last());
                    reported_by = job.map(|job| job.id.clone());
                    let backoff = self.pause_for_infrastructure(&failed, Instant::now() - took);
                    self.back_off(&group.jobs, backoff).await;
                    waits_until = Instant::now() + MAX_OUTAGE_RECHECK;
                    plan.after_outage(group, true, &StoreError::new(Fault::Unavailable, failed.error));
                }
                TransactionEnd::Unavailable { explicit, error } => {
                    self.context.metrics.fault(error.fault());
                    if self.connection.recover(&error, 0).await {
                        plan.after_outage(group, explicit, &error);
                    } else {
                        plan.stop(group);
                    }
                }
                TransactionEnd::Store { error, .. } if is_caused_by::<ClaimHeld>(&error) => {
                    self.context.batch_size.contended(group.jobs.len());
                    self.connection.stop_trying();
                    self.connection.recover(&error, group.reruns).await;
                    // Another instance has a copy, which says nothing about the outage that this one has reported.
                    let reports_outage = self.outage.is_some() && Instant::now() < waits_until;
                    // A single lane keeps the order of the whole source.
                    let dispatch = &self.context.dispatch;
                    let may_hold = dispatch.lanes() > 1 && !reports_outage;
                    plan.after_held_claim(group, || {
                        may_hold.then(|| dispatch.update(|it, now| it.recheck_delay(took, now)))
                    });
                }
                TransactionEnd::Store { error, handled } => {
                    self.after_fault(&mut plan, group, error, handled).await;
                }
            }
            let mut done = plan.take_done();
            if reported_by.take_if(|id| done.iter().any(|(job, _)| job.id == *id)).is_some() {
                self.outage = None;
            }
            if let Some(job) = self.retry_completion(&mut done).await {
                plan = BatchPlan::new(vec![job]);
            }
            self.settle_jobs(done).await;
        }
        // Jobs that `next` found to be lost, or that the shutdown prevented from starting.
        self.settle_jobs(plan.take_done()).await;
        None
    }

    /// Runs a transaction, and measures it. Returns `None` if the lane stops or the jobs are lost before it may begin.
    async fn transact(&mut self, handler: &AnyHandler, jobs: &[Job]) -> Option<(TransactionEnd, Duration)> {
        let _call = if self.mode.is_leased() {
            None
        } else {
            self.wait_for_rate_limit(jobs).await?;
            self.enter_call(jobs).await?
        };
        self.connection.busy.touch();
        let began = Instant::now();
        if let Some(ended) = self.share_completion(jobs).await {
            return Some((ended, began.elapsed()));
        }
        let context = &*self.context;
        let mut next = || {
            let is_wanted = self.is_single && context.limiter.is_none() && !context.stop.is_cancelled();
            self.next = if is_wanted { begin_ahead(self.index, context) } else { None };
            self.next.as_ref()?.jobs.first().filter(|job| job.id_error.is_none()).map(Job::record)
        };
        let ended = self.connection.transact(handler, jobs, &mut next).await?;
        // The current message has to run again first.
        if !matches!(ended, TransactionEnd::Committed { .. }) {
            self.put_back_next();
        }
        Some((ended, began.elapsed()))
    }

    /// `handled`: whether a handler had run, and so may have caused the error.
    async fn after_fault(
        &mut self,
        plan: &mut BatchPlan,
        mut group: Group,
        error: StoreError,
        handled: bool,
    ) {
        self.context.metrics.fault(error.fault());
        match error.fault() {
            Fault::Conflict => {
                tracing::debug!(error = %inert(chain(&error)), reruns = group.reruns, "the transaction conflicted");
                self.context.batch_size.contended(group.jobs.len());
                if self.connection.recover(&error, group.reruns).await {
                    plan.after_conflict(group, handled, &error);
                } else {
                    plan.stop(group);
                }
            }
            Fault::Aborted | Fault::Refused => {
                let broke_transaction = error.fault() == Fault::Aborted;
                let is_partly_applied = is_caused_by::<PartlyApplied>(&error);
                if is_partly_applied && handled {
                    // The handler has also committed the messages before its own.
                    group.unknown = true;
                }
                // The dead letter adds that source.
                let cause = if is_partly_applied { error.to_string() } else { chain(&error) };
                plan.after_failure(group, None, Failed { broke_transaction, ..Failed::transient(cause) });
            }
            Fault::Unavailable | Fault::Full | Fault::Unknown | Fault::Unsafe | Fault::Schema => {
                if error.fault() == Fault::Unknown {
                    group.unknown = true;
                }
                let recovered = self.connection.recover(&error, 0).await;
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
}
