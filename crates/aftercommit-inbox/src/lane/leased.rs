//! A lane's steps in lease mode.
//!
//! The lease is acquired before anything else is done with a message. So only its holder counts starts and failures, or
//! dead-letters it. A message that the handler ignores needs no lease, because its inbox record is its only effect. Nor does the first
//! delivery to a [callee](crate::LeaseHandler::callee) that does all its work in the transaction of that record.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::handling::idempotency_key;
use aftercommit_core::driver::{Next, chain, inert, trace};
use aftercommit_core::{FailureClass, StoreError};
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

use crate::backoff::outage_backoff;
use crate::failures::stored_rows;
use crate::handler::call::{CallError, call_with_deadline, in_span};
use crate::handler::mode::Mode;
use crate::job::{Failed, Job, Verdict, unrecorded};
use crate::lane::calls::Pending;
use crate::lane::missing_records::unverified;
use crate::lane::reused_id::{ReusedId, unless_reused};
use crate::lane::verified::verdict_before_call;
use crate::lane::{Lane, MAX_OUTAGE_RECHECK};
use crate::lease::group::{Group, Reply};
use crate::lease::heartbeat::{Grant, Held};
use crate::lease::offload::offload;
use crate::lease::{Acquisition, Attempt, CalleeId, LeaseKey, Leasing, NoResponse, NotHeld, Throttled};
use crate::panic::catch;
use crate::store::{ClaimHeld, is_caused_by};

/// Bounds of the wait before a message that is in flight elsewhere is checked again. Its holder usually finishes long before
/// the lease expires.
const MIN_RECHECK: Duration = Duration::from_millis(200);
pub(super) const MAX_RECHECK: Duration = Duration::from_secs(1);
/// How long a lane takes no message after a [`Throttled`] call. It would otherwise move a whole backlog into the retries at once.
const THROTTLED_DELAY: Duration = Duration::from_secs(1);
const RECORDED_DURING_CALL: &str = "a message's inbox record was written during its call, so it counts as a duplicate. If the called \
    application writes the records, verify its commits: remove `verify = false`, or use Consumer::verified";
const CALL_SUCCEEDED: &str = "the handler's call had succeeded, and a replay repeats it";

impl Lane {
    pub(super) async fn process_leased(&mut self, leasing: &Leasing, jobs: Vec<Job>) {
        let mut pending = Pending(jobs.into_iter().map(|job| with_callee(leasing, job)).collect());
        while let Some((callee, jobs)) = pending.next_call() {
            if callee.is_some() {
                self.process_call(jobs).await;
            } else if let Some(job) = self.unblocked(jobs).pop() {
                self.process_with_lease(leasing, job).await;
            }
        }
    }

    async fn process_with_lease(&mut self, leasing: &Leasing, job: Job) {
        let mut waits_until = Instant::now();
        self.rerun = Some(job);
        while let Some(job) = self.rerun.take() {
            match self.acquire(leasing, &job).await {
                Ok(()) => {
                    self.process_jobs(vec![job]).await;
                    waits_until = Instant::now() + MAX_OUTAGE_RECHECK;
                }
                // Another instance has a copy, which says nothing about the outage that this one has reported.
                Err(Verdict::InFlight(delay)) if self.outage.is_some() && Instant::now() < waits_until => {
                    self.back_off(std::slice::from_ref(&job), delay).await;
                    self.rerun = Some(job);
                }
                Err(verdict) => self.settle_without_lease(job, verdict).await,
            }
            self.release_lease().await;
        }
    }

    /// Settles a job whose handler is not called, with the reason from [`take_lease`](Self::take_lease).
    pub(super) async fn settle_without_lease(&mut self, job: Job, verdict: Verdict) {
        let verdict = match verdict {
            Verdict::Duplicate if self.mode.is_verified() => {
                match self.verify(std::slice::from_ref(&job)).await {
                    Some(lookup) => {
                        unless_reused(&job, lookup.records.get(&job.id), verdict_before_call(&job, &lookup))
                    }
                    None => Verdict::Stopped,
                }
            }
            Verdict::Duplicate => self.verdict_of_recorded(&job).await,
            verdict => verdict,
        };
        self.settle_jobs(vec![(job, verdict)]).await;
    }

    /// A grant counts as an attempt that may have run, so every reason not to call the handler is checked first.
    async fn acquire(&mut self, leasing: &Leasing, job: &Job) -> Result<(), Verdict> {
        if job.id_error.is_some() || job.is_ignored {
            return Ok(());
        }
        // A database outage ends the leases of the key and of the message together. Their holder may have finished its call, and gets the
        // time to renew the second.
        let grace = |at: Instant| (self.context.settings.lease / 3).checked_sub(at.elapsed());
        if let Some(remaining) = stored_rows(&job.deliveries).find_map(|row| grace(row.taken_over_at?)) {
            return Err(in_flight(remaining));
        }
        self.wait_for_rate_limit(std::slice::from_ref(job)).await.ok_or(Verdict::Stopped)?;
        self.take_lease(leasing, job).await
    }

    pub(super) async fn take_lease(&mut self, leasing: &Leasing, job: &Job) -> Result<(), Verdict> {
        if self.context.stop.is_cancelled() || job.is_lost() {
            return Err(Verdict::Stopped);
        }
        let key = Arc::new(LeaseKey::new(self.context.consumer.clone(), job.id.clone()));
        if leasing.held.contains(&key) {
            return Err(in_flight(MAX_RECHECK));
        }
        let (requested_at, acquisition) = self.request(leasing, &key).await.ok_or(Verdict::Stopped)?;
        match acquisition {
            Acquisition::Done => Err(Verdict::Duplicate),
            Acquisition::InFlight { remaining } => Err(in_flight(remaining)),
            Acquisition::Unverified => Err(Verdict::Failed(unverified())),
            Acquisition::Granted { attempt, taken_from, has_bare_key } => {
                if let Some(holder) = taken_from {
                    tracing::warn!(consumer = %self.context.consumer, message_id = %inert(&job.id), attempt, holder, "took over an expired lease");
                    self.context.metrics.takeovers.increment(1);
                }
                // A verified callee may write the key to the inbox record, which is looked up by the message id.
                let is_bare = has_bare_key || self.mode.is_verified();
                let idempotency_key =
                    if is_bare { key.id.clone() } else { idempotency_key(&key.consumer, &key.id) };
                let duration = self.context.settings.lease;
                let is_repeat = attempt > 1;
                let attempt = Attempt { number: attempt, is_last: self.is_last_attempt(0) };
                let grant = Grant { key, attempt, idempotency_key, duration, requested_at };
                self.held = Some(hold(leasing, grant, job));
                if is_repeat { self.check_attempts(job).await } else { Ok(()) }
            }
        }
    }

    /// Fails if an earlier holder spent the last attempt but could not dead-letter the message, as after losing its delivery.
    async fn check_attempts(&mut self, job: &Job) -> Result<(), Verdict> {
        let counters =
            self.connection.call(&job.id, |session, consumer, id| session.counters(consumer, id)).await;
        let counters = counters.ok_or(Verdict::Stopped)?;
        let is_last = self.is_last_attempt(counters.failures);
        if let Some(held) = &mut self.held {
            held.lease.attempt.is_last = is_last;
        }
        let Some(error) = counters.last_error.filter(|_| self.is_exhausted(counters.failures)) else {
            return Ok(());
        };
        let recorded = Some(Box::new(unrecorded(counters.failures)));
        Err(Verdict::Failed(Failed { is_final: true, recorded, ..Failed::transient(error) }))
    }

    /// Whether the attempt that follows this many failures is the last.
    pub(super) fn is_last_attempt(&self, failures: u32) -> bool {
        self.context.policy.retry.next(FailureClass::Transient, failures.saturating_add(1)) == Next::Exhausted
    }

    fn is_exhausted(&self, failures: u32) -> bool {
        let retry = &self.context.policy.retry;
        failures > 0 && FailureClass::ALL.iter().all(|class| retry.next(*class, failures) == Next::Exhausted)
    }

    /// Renews a lease that expired before its handler was called. A new grant would report an attempt that never ran.
    pub(super) async fn renew_if_expired(&mut self, leasing: &Leasing, job: &Job) -> Result<&Held, Verdict> {
        while let Some(Held { lease, .. }) = self.held.as_ref().filter(|held| held.lease.is_lost()) {
            if self.context.stop.is_cancelled() {
                return Err(Verdict::Stopped);
            }
            let key = Arc::clone(&lease.key);
            let attempt = lease.attempt;
            let duration = self.context.settings.lease;
            let idempotency_key = lease.idempotency_key.clone();
            let grant = Grant { key, attempt, idempotency_key, duration, requested_at: Instant::now() };
            match leasing.store.renew_lease(&grant.key, duration).await {
                Ok(is_held) => {
                    self.connection.stop_trying();
                    self.held = is_held.then(|| hold(leasing, grant, job));
                }
                Err(error) => {
                    self.connection.recover(&error, 0).await;
                    self.connection.release_for_call().await;
                }
            }
        }
        self.held.as_ref().ok_or_else(|| in_flight(Duration::ZERO))
    }

    /// Requests a lease in a group, and alone if that fails. Returns `None` on shutdown.
    async fn request(&mut self, leasing: &Leasing, key: &Arc<LeaseKey>) -> Option<Reply> {
        // The group's leader needs a connection, so members that kept theirs could wait for ever.
        self.connection.release().await;
        let started_at = Instant::now();
        let (group, reply) = leasing.groups.join(Arc::clone(key));
        if let Some(group) = group
            && let Err(error) = self.lead(leasing, group).await
        {
            tracing::debug!(consumer = %self.context.consumer, error = %inert(chain(&error)), "failed to acquire leases; retrying each alone");
        }
        if let Ok(reply) = reply.await {
            return Some(reply);
        }
        let arguments = (&leasing.store, key, self.context.settings.lease);
        let acquired = self.connection.call_unless(
            is_caused_by::<ClaimHeld>,
            &arguments,
            |session, _, (store, key, duration)| store.acquire_lease(session, key, *duration),
        );
        // A request that failed may have been committed, so the lease may have begun with the first.
        Some((started_at, acquired.await?.unwrap_or(Acquisition::InFlight { remaining: MAX_RECHECK })))
    }

    async fn lead(
        &mut self,
        leasing: &Leasing,
        mut group: Group<Arc<LeaseKey>, Reply>,
    ) -> Result<(), StoreError> {
        let _turn = leasing.groups.turn().await;
        while self.connection.is_contended() && group.grow().await {}
        // Behind the completions, all lanes would start and finish together, and the database would idle in between.
        self.connection.open_first().await?;
        let requested_at = Instant::now();
        let keys = Vec::from_iter(group.close().into_iter().map(Arc::as_ref));
        let arguments = (&leasing.store, keys, self.context.settings.lease);
        let results = self
            .connection
            .call_once(&arguments, |session, _, (store, keys, duration)| {
                store.acquire_leases(session, keys, *duration)
            })
            .await?;
        group.reply(results.into_iter().map(|result| (requested_at, result)));
        Ok(())
    }

    /// Calls the handler without a connection, and commits the completion.
    pub(super) async fn run_leased(&mut self, leasing: &Leasing, mut job: Job) {
        // After a panic the call goes ahead unprepared, which a router refuses.
        let is_prepared = catch(|| leasing.handler.needs_preparation(&job.message)).unwrap_or(false);
        if is_prepared {
            let Some(prepared) = self.run_preparation(leasing, job).await else { return };
            job = prepared;
        }
        self.connection.release_for_call().await;
        let Some(calling) = self.enter_call(std::slice::from_ref(&job)).await else {
            return self.settle_jobs(vec![(job, Verdict::Stopped)]).await;
        };
        let call = match self.renew_if_expired(leasing, &job).await {
            Ok(held) => Arc::clone(&leasing.handler).call(held, is_prepared),
            Err(verdict) => return self.settle_jobs(vec![(job, verdict)]).await,
        };
        self.connection.busy.touch();
        let began = Instant::now();
        let span = trace::process(self.context.product, &self.context.subscription, &[&job.message]);
        let call = call_with_deadline(call, self.context.settings.deadline);
        let call_span = span.clone();
        let result = offload(async move { in_span(&call_span, call).await }).await;
        drop(calling);
        let result = result.unwrap_or_else(|error| Err(CallError::Interrupted(chain(&error))));
        match result {
            Ok((completion, shareable)) => {
                if let Some(held) = &mut self.held {
                    held.shareable = shareable;
                }
                job.has_effect = true;
                self.outage = None;
                self.connection.is_completing = true;
                self.run_transactions(&completion, vec![job]).instrument(span).await;
                self.connection.is_completing = false;
            }
            Err(error) => self.after_failed_call(job, error, began).await,
        }
    }

    /// Commits the transaction before the call. Returns the job unless that has settled it.
    async fn run_preparation(&mut self, leasing: &Leasing, job: Job) -> Option<Job> {
        let preparation = match self.renew_if_expired(leasing, &job).await {
            Ok(held) => Arc::clone(&leasing.handler).preparation(held),
            Err(verdict) => {
                self.settle_jobs(vec![(job, verdict)]).await;
                return None;
            }
        };
        self.connection.is_preparing = true;
        let prepared = self.run_transactions(&preparation, vec![job]).await;
        self.connection.is_preparing = false;
        prepared
    }

    async fn after_failed_call(&mut self, job: Job, error: CallError, began: Instant) {
        let (failed, may_be_running) = match error {
            CallError::Failed(failure) => {
                let may_be_running = failure.find::<NoResponse>().is_some_and(|it| it.may_be_running);
                (Failed::from(failure), may_be_running)
            }
            CallError::Interrupted(error) => (Failed::transient(error), true),
        };
        if may_be_running && let Some(held) = &mut self.held {
            // The external system may still be working on the abandoned request.
            held.cooldown = self.context.settings.lease;
        }
        if failed.class == FailureClass::Infrastructure {
            self.wait_out_outage(std::slice::from_ref(&job), &failed, began).await;
            self.rerun = Some(job);
        } else {
            self.settle_failed_call(job, failed).await;
        }
    }

    pub(super) async fn settle_failed_call(&mut self, job: Job, failed: Failed) {
        let is_throttled = failed.is_caused_by::<Throttled>();
        let is_lost_to_outage = self.held.as_ref().is_some_and(Held::is_lost_to_outage);
        let verdict = if is_lost_to_outage && failed.class == FailureClass::Transient {
            Verdict::InFlight(self.lease_lost(&failed))
        } else {
            // Releasing the lease shows whether it was taken over.
            Verdict::Failed(failed)
        };
        self.settle_jobs(vec![(job, verdict)]).await;
        if is_throttled {
            self.idle_after_throttling().await;
        }
    }

    pub(super) async fn idle_after_throttling(&mut self) {
        self.connection.release().await;
        self.context.stop.run_until_cancelled(sleep(THROTTLED_DELAY)).await;
    }

    /// If `done` has a completion that is to run again, removes its job and returns it after a backoff.
    pub(super) async fn retry_completion(&mut self, done: &mut Vec<(Job, Verdict)>) -> Option<Job> {
        // A preparation has no call to protect, so it fails like any handler.
        let held = self.held.as_mut().filter(|_| !self.connection.is_preparing)?;
        let (job, verdict) = done.last_mut()?;
        let context = &*self.context;
        let backoff = match verdict {
            Verdict::Busy | Verdict::InFlight(_) => outage_backoff(0),
            // The lease was taken over by a message of another type, which has completed.
            Verdict::Failed(failed) if failed.is_caused_by::<ReusedId>() => {
                context.completions.finish(&mut held.stalled, false);
                failed.error = format!("{}; {CALL_SUCCEEDED}", failed.error);
                return None;
            }
            Verdict::Failed(failed) if !failed.broke_transaction && !failed.is_caused_by::<NotHeld>() => {
                let Some(backoff) = context.completions.after_failure(&mut held.stalled, failed) else {
                    context.completions.finish(&mut held.stalled, false);
                    self.abandon_completion(job, failed).await;
                    return None;
                };
                context.health.record_failure(job, failed);
                tracing::warn!(
                    consumer = %context.consumer, message_id = %inert(&job.id), error = %inert(&failed.error),
                    "failed to commit the result of a successful call; retrying without repeating the call"
                );
                backoff
            }
            _ => {
                context
                    .completions
                    .finish(&mut held.stalled, matches!(verdict, Verdict::Applied | Verdict::Rejected));
                if matches!(verdict, Verdict::Duplicate) {
                    self.after_record_during_call(job).await;
                }
                return None;
            }
        };
        let (job, _) = done.pop()?;
        self.back_off(std::slice::from_ref(&job), backoff).await;
        Some(job)
    }

    /// Unless the lease was taken over, the callee has probably written the record. Its successes must still close the circuit breaker.
    async fn after_record_during_call(&mut self, job: &Job) {
        if self.release_lease().await != Some(true) {
            return;
        }
        let context = &*self.context;
        context
            .record_warning
            .call_once(|| tracing::warn!(consumer = %context.consumer, "{RECORDED_DURING_CALL}"));
        context.record_success(job);
    }

    /// Spends all attempts while the lease is still held, so that no other delivery repeats the call.
    async fn abandon_completion(&mut self, job: &Job, failed: &mut Failed) {
        failed.is_final = true;
        failed.early = None;
        failed.error = format!("{}; {CALL_SUCCEEDED}", failed.error);
        while let Some(failures) = self.spend_attempt(job, &failed.error).await {
            failed.recorded.get_or_insert_with(|| Box::new(failures));
            if self.is_exhausted(failures.count) {
                return;
            }
        }
    }

    /// Returns `false` if the lane had a lease that another instance has taken over, and `None` on shutdown.
    pub(super) async fn release_lease(&mut self) -> Option<bool> {
        let (Some(held), Mode::Leased(leasing)) = (self.held.take(), &*self.mode) else {
            return Some(true);
        };
        let arguments = (&leasing.store, &held.lease.key, held.cooldown);
        self.connection
            .call(&arguments, |session, _, (store, key, after)| store.release_lease(session, key, *after))
            .await
    }

    /// Returns the time until the lease is checked again.
    pub(super) fn lease_lost(&self, failed: &Failed) -> Duration {
        tracing::warn!(consumer = %self.context.consumer, error = %inert(&failed.error), "the lease was lost; the attempt does not count");
        self.context.metrics.leases_lost.increment(1);
        MIN_RECHECK.max(self.connection.no_takeover_before - Instant::now())
    }
}

/// Marks a job as ignored, or returns its callee if it needs no lease.
fn with_callee(leasing: &Leasing, mut job: Job) -> (Option<CalleeId>, Job) {
    // After a panic the message takes its lease, and decoding it then reports that.
    let is_ignored = catch(|| leasing.handler.ignores(&job.message)).unwrap_or(false);
    // A handler that became a lease handler during a rebuild must not repeat old effects.
    job.is_ignored = is_ignored || job.is_rebuilt || job.left.is_some();
    let is_sent = leasing.is_verified && !job.is_ignored && job.id_error.is_none();
    let callee = if is_sent { catch(|| leasing.handler.callee(&job.message)).unwrap_or(None) } else { None };
    (callee, job)
}

fn hold(leasing: &Leasing, grant: Grant, job: &Job) -> Held {
    let store = Arc::clone(&leasing.store);
    let key = Arc::clone(&grant.key);
    let duration = grant.duration;
    let held = Held::start(grant, Arc::clone(&job.message), move || {
        let store = Arc::clone(&store);
        let key = Arc::clone(&key);
        async move { store.renew_lease(&key, duration).await }
    });
    leasing.held.register(held)
}

fn in_flight(remaining: Duration) -> Verdict {
    Verdict::InFlight(remaining.clamp(MIN_RECHECK, MAX_RECHECK))
}
