//! A lane's steps for a [verified](crate::Consumer::verified) consumer, whose callee commits the inbox record.
//!
//! | The call | With a record | Without one |
//! |---|---|---|
//! | Succeeded | Acknowledge | Wait for it, and then [dead-letter](super::missing_records) |
//! | Timed out | Acknowledge | Wait for it, and then an ordinary failure |
//! | Had no response for another reason | Acknowledge | An ordinary failure |
//! | Failed | Dead-letter | An ordinary failure |
//!
//! If the database restarted during the call, its response counts as missing: a commit may have been undone, or not confirmed. An
//! ordinary failure of several messages splits them.

use std::sync::Arc;

use aftercommit_core::driver::{chain, inert, trace};
use aftercommit_core::{Failure, FailureClass, MessageId};
use tokio::time::Instant;

use super::Lane;
use super::plan::{BatchPlan, Group};
use super::reused_id::unless_reused;
use crate::failures::stored_rows;
use crate::handler::Handled;
use crate::handler::call::{CallError, call_with_deadline, in_span};
use crate::job::{Failed, Job, Verdict};
use crate::lease::offload::offload;
use crate::lease::{Lease, Leasing, Lookup, NoResponse, Throttled};

const OWN_WRITES: &str = "the handler has writes for its completion, which a verified consumer cannot commit; use Consumer::leased";
const UNDONE: &str =
    "the application reported success, but the database restarted during the call and has no inbox record";

/// How a call that was sent has ended.
enum CallEnd {
    Succeeded(Handled),
    NoResponse { failed: Failed, may_be_running: bool },
    Failed(Failed),
}

impl CallEnd {
    fn of(result: Result<Handled, CallError>) -> Self {
        match result {
            Ok(handled) => Self::Succeeded(handled),
            Err(CallError::Interrupted(error)) => {
                Self::NoResponse { failed: Failed::transient(error), may_be_running: true }
            }
            Err(CallError::Failed(failure)) => match failure.find::<NoResponse>().copied() {
                Some(NoResponse { may_be_running }) => {
                    Self::NoResponse { failed: failure.into(), may_be_running }
                }
                None => Self::Failed(failure.into()),
            },
        }
    }

    /// The end of the same call if the database restarted meanwhile.
    fn after_restart(self) -> Self {
        let error = match self {
            Self::Succeeded(_) => UNDONE.to_owned(),
            Self::Failed(failed) => format!("{}; the database restarted during the call", failed.error),
            Self::NoResponse { .. } => return self,
        };
        let failed = Failure::transient(error).into();
        Self::NoResponse { failed, may_be_running: false }
    }

    fn verdict_with_record(&self) -> Verdict {
        match self {
            Self::Succeeded(handled) => (*handled).into(),
            Self::NoResponse { .. } => Verdict::Applied,
            Self::Failed(failed) => Verdict::Failed(Failed {
                broke_transaction: true,
                ..Failed::new(failed.class, &*failed.error)
            }),
        }
    }
}

impl Lane {
    /// Runs jobs that have the same callee, or one whose lease the lane has, until each is settled.
    pub(super) async fn run_verified(&mut self, leasing: &Leasing, jobs: Vec<Job>) {
        let needs_lease = self.held.is_some();
        let mut plan = BatchPlan::new(jobs);
        while let Some(mut group) = plan.next(self.context.batch_size.get()) {
            // A lease counts as an attempt that may have run.
            if self.context.stop.is_cancelled() && !needs_lease {
                plan.stop(group);
                break;
            }
            group.jobs = self.unblocked(group.jobs);
            if let Some(before) = self.prepare_call(leasing, &mut plan, &mut group).await {
                self.call_and_verify(leasing, &mut plan, group, &before, needs_lease).await;
            }
            self.connection.is_completing = false;
            self.release_lease().await;
        }
        self.settle_jobs(plan.take_done()).await;
    }

    /// Leaves the jobs in `group` that can be sent now, and returns their lookup if there are any. The others are settled, or return to
    /// the plan. Without this lookup, a duplicate that gets an error would look like a record that was committed without its work.
    async fn prepare_call(
        &mut self,
        leasing: &Leasing,
        plan: &mut BatchPlan,
        group: &mut Group,
    ) -> Option<Arc<Lookup>> {
        if group.jobs.is_empty() {
            return None;
        }
        let has_lease = self.held.is_some();
        self.connection.is_completing = has_lease;
        let may_run = has_lease || self.wait_for_rate_limit(&group.jobs).await.is_some();
        let lookup = if may_run { self.look_up(&group.jobs).await } else { None };
        self.connection.is_completing = false;
        let lookup = match lookup {
            Some(lookup) => self.acknowledge_recorded(&mut group.jobs, lookup).await,
            None => None,
        };
        let Some(lookup) = lookup else {
            self.settle_each(std::mem::take(&mut group.jobs), || Verdict::Stopped).await;
            return None;
        };
        // A record that is left belongs to a message of another type.
        let is_known =
            |job: &Job| lookup.leases.contains_key(&job.id) || lookup.records.contains_key(&job.id);
        if !group.jobs.iter().any(is_known) {
            return (!group.jobs.is_empty()).then_some(lookup);
        }
        if group.jobs.len() > 1 {
            plan.separate(std::mem::take(&mut group.jobs), is_known);
            return None;
        }
        let job = group.jobs.pop()?;
        let taken = match lookup.records.get(&job.id) {
            Some(record) => Err(unless_reused(&job, Some(record), Verdict::Busy)),
            None if has_lease => Ok(()),
            None => self.lease_repeated_call(leasing, &job).await,
        };
        if let Err(verdict) = taken {
            self.settle_without_lease(job, verdict).await;
            return None;
        }
        group.jobs.push(job);
        Some(lookup)
    }

    /// Removes and acknowledges the jobs whose own records exist before their call. Returns the latest lookup, or `None` on shutdown.
    async fn acknowledge_recorded(
        &mut self,
        jobs: &mut Vec<Job>,
        lookup: Arc<Lookup>,
    ) -> Option<Arc<Lookup>> {
        if !jobs.iter().any(|job| lookup.records.contains_key(&job.id)) {
            return Some(lookup);
        }
        let lookup = self.verify(jobs).await?;
        let has_own_record =
            |job: &mut Job| lookup.records.get(&job.id).is_some_and(|record| job.has_type_of(record));
        let decide = |job: Job| {
            let verdict = verdict_before_call(&job, &lookup);
            (job, verdict)
        };
        let decided = jobs.extract_if(.., has_own_record).map(decide).collect();
        self.settle_jobs(decided).await;
        Some(lookup)
    }

    async fn call_and_verify(
        &mut self,
        leasing: &Leasing,
        plan: &mut BatchPlan,
        mut group: Group,
        before: &Lookup,
        needs_lease: bool,
    ) {
        let began = Instant::now();
        let result = match self.send(leasing, &mut group.jobs, needs_lease).await {
            Ok(result) => result,
            Err(verdict) => {
                let mut verdict = Some(verdict);
                return self.settle_each(group.jobs, || verdict.take().unwrap_or(Verdict::Stopped)).await;
            }
        };
        let mut end = match CallEnd::of(result) {
            // Nothing was sent.
            CallEnd::Failed(failed) if failed.class == FailureClass::Infrastructure => {
                self.wait_out_outage(&group.jobs, &failed, began).await;
                if needs_lease {
                    self.rerun = group.jobs.pop();
                } else {
                    plan.rerun(group);
                }
                return;
            }
            end => end,
        };
        self.outage = None;
        // What the call has shown is lost unless it is settled here, so that outlasts a pause and a graceful shutdown.
        self.connection.is_completing = true;
        let after = match end {
            CallEnd::Succeeded(_) => self.verify_and_take_next(&group.jobs).await,
            _ => self.verify(&group.jobs).await,
        };
        let Some(after) = after else { return self.settle_each(group.jobs, || Verdict::Stopped).await };
        if after.server_run != before.server_run {
            end = end.after_restart();
        }
        let size = group.jobs.len();
        let recorded = Vec::from_iter(group.jobs.extract_if(.., |job| after.records.contains_key(&job.id)));
        if let CallEnd::Succeeded(_) = end {
            self.mark_unverified(leasing, &mut group.jobs).await;
        }
        if !recorded.is_empty() && !matches!(end, CallEnd::Failed(_)) {
            self.context.batch_size.committed(recorded.len(), began.elapsed());
        }
        self.settle_committed(recorded, &after, || end.verdict_with_record()).await;
        if group.jobs.is_empty() {
            return;
        }
        match end {
            CallEnd::Succeeded(handled) => self.await_early_response(group.jobs, handled, began).await,
            CallEnd::NoResponse { failed, may_be_running: true } => {
                let consumer = &self.context.consumer;
                tracing::warn!(%consumer, messages = group.jobs.len(), error = %inert(&failed.error), "waiting for a late commit");
                self.context.batch_size.contended(size);
                group.jobs = self.await_late_commit(leasing, group.jobs).await;
                self.fail(plan, group, size, failed).await;
            }
            CallEnd::NoResponse { failed, .. } | CallEnd::Failed(failed) => {
                if size == 1 && self.held.is_none() {
                    self.count_call(leasing, &group.jobs).await;
                }
                self.fail(plan, group, size, failed).await;
            }
        }
    }

    /// Calls the handler without a connection. The outer error is the verdict of jobs that it was not called for.
    async fn send(
        &mut self,
        leasing: &Leasing,
        jobs: &mut [Job],
        needs_lease: bool,
    ) -> Result<Result<Handled, CallError>, Verdict> {
        self.connection.release_for_call().await;
        let _calling = self.enter_call(jobs).await.ok_or(Verdict::Stopped)?;
        let mut leases = if self.held.is_some() {
            vec![self.renew_if_expired(leasing, &jobs[0]).await?.lease.clone()]
        } else {
            let is_last = self.is_last_attempt(0);
            let consumer = &self.context.consumer;
            let describe = |job: &Job| {
                Lease::unrecorded(consumer.clone(), job.id.clone(), Arc::clone(&job.message), is_last)
            };
            jobs.iter().map(describe).collect()
        };
        // A success shows only what worked when its call began.
        jobs.iter_mut()
            .filter_map(|job| job.admission.as_mut())
            .for_each(|admission| admission.at = Instant::now());
        self.connection.busy.touch();
        let context = &*self.context;
        let handler = Arc::clone(&leasing.handler);
        let is_batch = context.settings.max_batch > 1 && !needs_lease;
        let call = if is_batch { handler.send_batch(leases) } else { handler.send(leases.remove(0)) };
        let messages = Vec::from_iter(jobs.iter().map(|job| &*job.message));
        let span = trace::process(context.product, &context.subscription, &messages);
        let call = call_with_deadline(call, context.settings.deadline);
        let call = async move { in_span(&span, call).await };
        let result = if needs_lease {
            offload(call).await.unwrap_or_else(|error| Err(CallError::Interrupted(chain(&error))))
        } else {
            call.await
        };
        Ok(result
            .and_then(|handled| handled.ok_or_else(|| CallError::Failed(Failure::invariant(OWN_WRITES)))))
    }

    /// Settles jobs that have durable records in `lookup` after their call.
    pub(super) async fn settle_committed(
        &mut self,
        jobs: Vec<Job>,
        lookup: &Lookup,
        verdict: impl Fn() -> Verdict,
    ) {
        let decide = |job: Job| {
            let verdict = unless_reused(&job, lookup.records.get(&job.id), verdict());
            (job, verdict)
        };
        let decided = Vec::from_iter(jobs.into_iter().map(decide));
        if decided.iter().any(|(_, verdict)| !matches!(verdict, Verdict::Failed(_))) {
            self.context.unverified_calls.record_success();
        }
        self.settle_jobs(decided).await;
    }

    /// An ordinary failure of a call that had `size` messages. Only one that was alone is charged.
    async fn fail(&mut self, plan: &mut BatchPlan, mut group: Group, size: usize, failed: Failed) {
        if size == 1 {
            self.connection.is_completing = false;
            if let Some(job) = group.jobs.pop() {
                self.settle_failed_call(job, failed).await;
            }
        } else if failed.is_caused_by::<Throttled>() {
            // Splitting would answer a request for fewer calls with more.
            self.settle_each(group.jobs, || Verdict::Failed(throttled_like(&failed))).await;
            self.idle_after_throttling().await;
        } else {
            tracing::debug!(consumer = %self.context.consumer, size, error = %inert(&failed.error), "splitting a failed batch");
            plan.halve(group);
        }
    }

    /// Gives each job a verdict that may block its key. A job that is behind a blocked one returns to the scheduler instead.
    pub(super) async fn settle_each(&mut self, jobs: Vec<Job>, mut verdict: impl FnMut() -> Verdict) {
        for job in jobs {
            if let Some(job) = self.unblocked(vec![job]).pop() {
                self.settle_jobs(vec![(job, verdict())]).await;
            }
        }
    }
}

/// The verdict of a job whose record exists before its call.
pub(super) fn verdict_before_call(job: &Job, lookup: &Lookup) -> Verdict {
    // If it has failed, the record is that of a commit after its call had ended.
    let is_late_commit = lookup.leases.contains_key(&job.id) && stored_rows(&job.deliveries).next().is_some();
    if is_late_commit { Verdict::Applied } else { Verdict::Duplicate }
}

fn throttled_like(failed: &Failed) -> Failed {
    let returned = failed.returned.as_deref();
    let failure = Failure::transient(returned.map_or("", Failure::reason)).with_source(Throttled);
    match returned.and_then(Failure::retry_delay) {
        Some(delay) => failure.retry_after(delay).into(),
        None => failure.into(),
    }
}

pub(super) fn sorted_ids(jobs: &[Job]) -> Vec<&MessageId> {
    let mut ids = Vec::from_iter(jobs.iter().map(|job| &job.id));
    ids.sort_unstable();
    ids
}
