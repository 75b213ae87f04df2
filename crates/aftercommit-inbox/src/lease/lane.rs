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
use super::{Acquisition, Held, LeaseKey, Leasing};
use crate::handler::call::{CallError, Mode, call_with_deadline, in_span};
use crate::lane::Lane;
use crate::lane::job::{Failed, Job, Verdict};
use crate::store::InboxStore;

/// Bounds of the wait before a message that is in flight elsewhere is checked again. Its holder usually finishes long before
/// the lease expires.
const MIN_RECHECK: Duration = Duration::from_millis(200);
const MAX_RECHECK: Duration = Duration::from_secs(1);

/// How long a lane pauses after its handler reported an infrastructure failure.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

impl<S: InboxStore> Lane<S> {
    pub(crate) async fn process_leased(&mut self, leasing: &Leasing<S>, job: Job) {
        if job.id_error.is_some() {
            return self.process_jobs(vec![job]).await;
        }
        match self.acquire(leasing, &job).await {
            Ok(held) => {
                self.held = Some(held);
                self.process_jobs(vec![job]).await;
                self.release_lease().await;
            }
            Err(verdict) => self.settle_jobs(vec![(job, verdict)]).await,
        }
    }

    async fn acquire(&mut self, leasing: &Leasing<S>, job: &Job) -> Result<Held, Verdict> {
        let key = Arc::new(LeaseKey::new(self.consumer.clone(), job.id.clone()));
        let (store, duration) = (Arc::clone(&leasing.store), self.settings.lease);
        let (requested_at, acquisition) = self.request(leasing, &key).await.ok_or(Verdict::Stopped)?;
        match acquisition {
            Acquisition::Done => Err(Verdict::Duplicate),
            Acquisition::InFlight { remaining } => Err(in_flight(remaining)),
            Acquisition::Granted { attempt, taken_from } => {
                if let Some(holder) = taken_from {
                    tracing::warn!(consumer = %self.consumer, message_id = %inert(&job.id), attempt, holder, "took over an expired lease");
                    self.metrics.takeover();
                }
                let grant = Grant { key: Arc::clone(&key), attempt, duration, requested_at };
                Ok(Held::start(grant, Arc::clone(&job.message), move || {
                    let (store, key) = (Arc::clone(&store), Arc::clone(&key));
                    async move { store.renew_lease(&key, duration).await }
                }))
            }
        }
    }

    /// Requests a lease in a group, and alone if that fails. Returns `None` on shutdown.
    async fn request(&mut self, leasing: &Leasing<S>, key: &Arc<LeaseKey>) -> Option<Reply> {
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
        let lease = self.held.as_ref().map(|held| held.lease.clone());
        let verdict = match lease.filter(|lease| !lease.is_lost()) {
            None => in_flight(Duration::ZERO),
            Some(_) if self.stop.is_cancelled() || job.is_lost() => Verdict::Stopped,
            Some(lease) => {
                self.busy.touch();
                let span = self.spans.process(&[&job.message]);
                let call = Box::pin(async { leasing.call(&lease).await });
                match in_span(&span, call_with_deadline(call, self.settings.deadline)).await {
                    Ok(completion) => {
                        // Unless the completion commits, the effect is repeated. So it continues through a graceful
                        // shutdown, and without its delivery.
                        job.has_effect = true;
                        let stop = std::mem::replace(&mut self.stop, self.ended.clone());
                        self.run_transactions(&completion, vec![job]).instrument(span).await;
                        self.stop = stop;
                        return;
                    }
                    Err(error) => self.verdict_for(error, lease.is_lost()).await,
                }
            }
        };
        self.settle_jobs(vec![(job, verdict)]).await;
    }

    async fn verdict_for(&mut self, error: CallError, is_lost: bool) -> Verdict {
        if let (CallError::Interrupted(_), Some(held)) = (&error, &mut self.held) {
            // The external system may still be working on the abandoned request.
            held.cooldown = self.settings.lease;
        }
        let failed = match error {
            CallError::Failed(failure) => Failed::from(failure),
            CallError::Interrupted(error) => Failed::transient(error),
        };
        if is_lost {
            return self.lease_lost(&failed);
        }
        if failed.class != FailureClass::Infrastructure {
            return Verdict::Failed(failed);
        }
        tracing::warn!(consumer = %self.consumer, error = %inert(&failed.error), "infrastructure is unavailable; pausing consumption");
        self.metrics.paused();
        let _paused = self.gate.pause(&failed.error);
        self.stop.run_until_cancelled(tokio::time::sleep(OUTAGE_PAUSE)).await;
        Verdict::Busy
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

fn in_flight(remaining: Duration) -> Verdict {
    Verdict::InFlight(remaining.clamp(MIN_RECHECK, MAX_RECHECK))
}
