//! A lane's steps in lease mode.
//!
//! The lease is acquired before anything else is done with a message. So only its holder counts starts and failures, or
//! dead-letters it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{FailureClass, StoreError, chain, inert};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::group::{Group, Reply};
use super::heartbeat::Grant;
use super::offload::offload;
use super::{Acquisition, Held, LeaseKey, Leasing};
use crate::handler::call::{CallError, call_with_deadline, in_span};
use crate::handler::mode::Mode;
use crate::lane::Lane;
use crate::lane::job::{Failed, Job, Verdict};
use crate::store::InboxStore;

/// Bounds of the wait before a message that is in flight elsewhere is checked again. Its holder usually finishes long before
/// the lease expires.
const MIN_RECHECK: Duration = Duration::from_millis(200);
const MAX_RECHECK: Duration = Duration::from_secs(1);

impl<S: InboxStore> Lane<S> {
    pub(crate) async fn process_leased(&mut self, leasing: &Leasing<S>, job: Job) {
        if job.id_error.is_some() {
            return self.process_jobs(vec![job]).await;
        }
        let mut next = Some(job);
        while let Some(job) = next {
            match self.acquire(leasing, &job).await {
                Ok(held) => {
                    self.held = Some(held);
                    self.process_jobs(vec![job]).await;
                    self.release_lease().await;
                }
                Err(verdict) => self.settle_jobs(vec![(job, verdict)]).await,
            }
            next = self.returned.pop();
        }
    }

    /// A grant counts as an attempt that may have run, so every reason not to call the handler is checked first.
    async fn acquire(&mut self, leasing: &Leasing<S>, job: &Job) -> Result<Held, Verdict> {
        if !self.wait_for_rate_limit(std::slice::from_ref(job)).await
            || self.stop.is_cancelled()
            || job.is_lost()
        {
            return Err(Verdict::Stopped);
        }
        let key = Arc::new(LeaseKey::new(self.consumer.clone(), job.id.clone()));
        let (requested_at, acquisition) = self.request(leasing, &key).await.ok_or(Verdict::Stopped)?;
        match acquisition {
            Acquisition::Done => Err(Verdict::Duplicate),
            Acquisition::InFlight { remaining } => Err(in_flight(remaining)),
            Acquisition::Granted { attempt, taken_from } => {
                if let Some(holder) = taken_from {
                    tracing::warn!(consumer = %self.consumer, message_id = %inert(&job.id), attempt, holder, "took over an expired lease");
                    self.metrics.takeover();
                }
                Ok(hold(leasing, Grant { key, attempt, duration: self.settings.lease, requested_at }, job))
            }
        }
    }

    /// Renews a lease that expired before its handler was called. A new grant would report an attempt that never ran.
    async fn renew_if_expired(&mut self, leasing: &Leasing<S>, job: &Job) -> Result<&Held, Verdict> {
        while let Some(Held { lease, .. }) = self.held.as_ref().filter(|held| held.lease.is_lost()) {
            if self.stop.is_cancelled() {
                return Err(Verdict::Stopped);
            }
            let (key, attempt, duration) = (Arc::clone(&lease.key), lease.attempt, self.settings.lease);
            let grant = Grant { key, attempt, duration, requested_at: Instant::now() };
            match leasing.store.renew_lease(&grant.key, duration).await {
                Ok(is_held) => {
                    self.mark_available();
                    self.held = is_held.then(|| hold(leasing, grant, job));
                }
                Err(error) => {
                    self.wait_for_database(&error).await;
                    self.return_session(false);
                }
            }
        }
        self.held.as_ref().ok_or_else(|| in_flight(Duration::ZERO))
    }

    /// Requests a lease in a group, and alone if that fails. Returns `None` on shutdown.
    async fn request(&mut self, leasing: &Leasing<S>, key: &Arc<LeaseKey>) -> Option<Reply> {
        // The group's leader needs a connection, so members that kept theirs could wait for ever.
        self.return_session(true);
        let (started_at, (group, reply)) = (Instant::now(), leasing.groups.join(Arc::clone(key)));
        if let Some(group) = group
            && let Err(error) = self.lead(leasing, group).await
        {
            tracing::debug!(consumer = %self.consumer, error = %inert(chain(&error)), "failed to acquire leases; retrying each alone");
        }
        if let Ok(reply) = reply.await {
            return Some(reply);
        }
        let arguments = (&leasing.store, key, self.settings.lease);
        let acquired = self
            .call_with_retry(&arguments, |session, _, (store, key, duration)| {
                store.acquire_lease(session, key, *duration)
            })
            .await;
        // A request that failed may have been committed, so the lease may have begun with the first.
        Some((started_at, acquired?))
    }

    async fn lead(&mut self, leasing: &Leasing<S>, mut group: Group) -> Result<(), StoreError> {
        let _turn = leasing.groups.turn().await;
        if let Some(sessions) = &mut self.sessions {
            // Behind the completions, all lanes would start and finish together, and the database would idle in between.
            sessions.reserve_first().await;
        }
        self.ensure_session().await?;
        let (requested_at, arguments) =
            (Instant::now(), (&leasing.store, group.close(), self.settings.lease));
        let results = self
            .call_once(&arguments, |session, _, (store, keys, duration)| {
                store.acquire_leases(session, keys, *duration)
            })
            .await?;
        group.reply(requested_at, results);
        Ok(())
    }

    /// Calls the handler without a connection, and commits the completion.
    pub(crate) async fn run_leased(&mut self, leasing: &Leasing<S>, mut job: Job) {
        self.return_session(false);
        let call = match self.renew_if_expired(leasing, &job).await {
            Ok(held) => leasing.call(held),
            Err(verdict) => return self.settle_jobs(vec![(job, verdict)]).await,
        };
        self.busy.touch();
        let span = self.spans.process(&[&job.message]);
        let (call, call_span) = (call_with_deadline(call, self.settings.deadline), span.clone());
        let result = offload(async move { in_span(&call_span, call).await }).await;
        match result.unwrap_or_else(|error| Err(CallError::Interrupted(chain(&error)))) {
            Ok(completion) => {
                // Unless the completion commits, the effect is repeated. So it continues through a pause or a graceful
                // shutdown, and without its delivery.
                (job.has_effect, self.outage) = (true, None);
                let stop = std::mem::replace(&mut self.stop, self.health.ended.clone());
                self.run_transactions(&completion, vec![job]).instrument(span).await;
                self.stop = stop;
            }
            Err(error) => self.after_failed_call(job, error).await,
        }
    }

    async fn after_failed_call(&mut self, job: Job, error: CallError) {
        if let (CallError::Interrupted(_), Some(held)) = (&error, &mut self.held) {
            // The external system may still be working on the abandoned request.
            held.cooldown = self.settings.lease;
        }
        let failed = match error {
            CallError::Failed(failure) => Failed::from(failure),
            CallError::Interrupted(error) => Failed::transient(error),
        };
        let verdict = match failed.class {
            FailureClass::Infrastructure => {
                self.release_lease().await;
                self.wait_for_infrastructure(std::slice::from_ref(&job), &failed).await;
                return self.returned.push(job);
            }
            FailureClass::Transient if self.held.as_ref().is_some_and(Held::is_lost_to_outage) => {
                self.lease_lost(&failed)
            }
            // Releasing the lease shows whether it was taken over.
            _ => Verdict::Failed(failed),
        };
        self.settle_jobs(vec![(job, verdict)]).await;
    }

    /// Releases the lease after a failure. Returns another verdict if the failure must not count.
    pub(crate) async fn release_after_failure(&mut self, failed: &Failed) -> Option<Verdict> {
        match self.release_lease().await {
            Some(true) => None,
            // The handler's own COMMIT cleared the lease; the caller finds the inbox record.
            Some(false) if failed.broke_transaction => None,
            Some(false) => Some(self.lease_lost(failed)),
            None => Some(Verdict::Stopped),
        }
    }

    /// Returns `false` if the lane had a lease that another instance has taken over, and `None` on shutdown.
    async fn release_lease(&mut self) -> Option<bool> {
        let (Some(held), Mode::Leased(leasing)) = (self.held.take(), self.mode.clone()) else {
            return Some(true);
        };
        let arguments = (&leasing.store, &held.lease.key, held.cooldown);
        self.call_with_retry(&arguments, |session, _, (store, key, after)| {
            store.release_lease(session, key, *after)
        })
        .await
    }

    fn lease_lost(&self, failed: &Failed) -> Verdict {
        tracing::warn!(consumer = %self.consumer, error = %inert(&failed.error), "the lease was lost; the attempt does not count");
        self.metrics.lease_lost();
        in_flight(Duration::ZERO)
    }
}

fn hold<S: InboxStore>(leasing: &Leasing<S>, grant: Grant, job: &Job) -> Held {
    let (store, key, duration) = (Arc::clone(&leasing.store), Arc::clone(&grant.key), grant.duration);
    Held::start(grant, Arc::clone(&job.message), move || {
        let (store, key) = (Arc::clone(&store), Arc::clone(&key));
        async move { store.renew_lease(&key, duration).await }
    })
}

fn in_flight(remaining: Duration) -> Verdict {
    Verdict::InFlight(remaining.clamp(MIN_RECHECK, MAX_RECHECK))
}
