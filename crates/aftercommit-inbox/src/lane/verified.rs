//! A lane's steps for a [verified](crate::Consumer::verified) consumer, whose callee commits the inbox record.
//!
//! | The call | With a record | Without one |
//! |---|---|---|
//! | Succeeded | Acknowledge | Look again, and then pause the consumer |
//! | Had no response | Acknowledge | An ordinary failure |
//! | Failed | Dead-letter | An ordinary failure |
//!
//! The lane never claims a message that may be in a call: the callee would wait for that claim.
//!
//! A success without a record must not be repeated, even after a crash. The lease's token records it at first, and then the pause.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::driver::{backoff, chain, inert};
use aftercommit_core::{Failure, FailureClass, StoreError};
use tokio::time::{Instant, sleep};

use super::Lane;
use super::leased::{MAX_RECHECK, hold};
use crate::handler::Handled;
use crate::handler::call::CallError;
use crate::handler::mode::Mode;
use crate::job::{Failed, Job, Verdict};
use crate::lease::completion::AnyLeaseStore;
use crate::lease::group::{Group, Groups};
use crate::lease::heartbeat::Grant;
use crate::lease::{LeaseKey, Leasing, NoResponse, RECORD_WAIT};

const FIRST_LOOKUP_DELAY: Duration = Duration::from_millis(5);
const MAX_LOOKUP_DELAY: Duration = Duration::from_millis(500);

/// Ends the token of a lease whose call has succeeded without a record. Databases store it, so it must not change.
const UNVERIFIED: &str = ":unverified";

const LATE_RECORD: &str = "the application reported success before it committed; if such a commit fails, consumption pauses, \
    so respond only after the commit";
const OWN_WRITES: &str = "the handler has writes for its completion, which a verified consumer cannot commit; use Consumer::leased";

/// The reply is whether the message has a durable inbox record. There is none after an error.
pub(crate) type Verifications = Groups<Arc<LeaseKey>, bool>;

/// Whether the holder of this token saw its call succeed, and no record.
pub(super) fn is_unverified(token: &str) -> bool {
    token.ends_with(UNVERIFIED)
}

impl Lane {
    /// Settles a job after its call. `result` has the handler's outcome, unless its completion would write.
    pub(super) async fn settle_verified(&mut self, mut job: Job, result: Result<Option<Handled>, CallError>) {
        let result = result
            .and_then(|handled| handled.ok_or_else(|| CallError::Failed(Failure::invariant(OWN_WRITES))));
        let was_sent =
            !matches!(&result, Err(CallError::Failed(it)) if it.class() == FailureClass::Infrastructure);
        // What the call has shown is lost unless it is settled here, so that outlasts a pause and a graceful shutdown.
        self.connection.is_completing = true;
        let is_recorded = if was_sent { self.verify(&job).await } else { Some(false) };
        let verdict = match (result, is_recorded) {
            (_, None) => Verdict::Stopped,
            (Ok(handled), Some(true)) => handled.into(),
            (Ok(handled), Some(false)) => {
                job.has_effect = true;
                self.await_record(&job, handled.into()).await
            }
            (Err(CallError::Failed(failure)), Some(true)) if failure.find::<NoResponse>().is_none() => {
                Verdict::Failed(Failed { broke_transaction: true, ..failure.into() })
            }
            (Err(_), Some(true)) => Verdict::Applied,
            (Err(error), Some(false)) => {
                self.connection.is_completing = false;
                return self.after_failed_call(job, error).await;
            }
        };
        self.outage = None;
        self.settle_jobs(vec![(job, verdict)]).await;
        self.connection.is_completing = false;
    }

    /// Looks for the record of a successful call, and returns `verdict` if it appears. Otherwise it pauses the consumer.
    pub(super) async fn await_record(&mut self, job: &Job, verdict: Verdict) -> Verdict {
        let context = Arc::clone(&self.context);
        if self.look_again(job).await == Some(true) {
            context
                .record_warning
                .call_once(|| tracing::warn!(consumer = %context.consumer, "{LATE_RECORD}"));
            return verdict;
        }
        if context.health.pause.is_by_operator() {
            tracing::error!(
                consumer = %context.consumer, message_id = %inert(&job.id),
                "the application reported success without the inbox record; it gets the message again when the consumer is resumed"
            );
            self.release_lease().await;
        }
        // Without a pause the lease expires instead, and its token tells the next holder.
        self.held = None;
        Verdict::Stopped
    }

    /// Returns `Some(false)` once the consumer is paused, and `None` on shutdown.
    async fn look_again(&mut self, job: &Job) -> Option<bool> {
        self.mark_unverified(job).await?;
        let pause_at = Instant::now() + RECORD_WAIT;
        let mut lookups = 0_u32;
        while !self.context.health.pause.is_by_operator() {
            let delay = backoff::delay(lookups, FIRST_LOOKUP_DELAY, MAX_LOOKUP_DELAY);
            lookups = lookups.saturating_add(1);
            self.wait(std::slice::from_ref(job), sleep(delay)).await?;
            if self.verify(job).await? {
                return Some(true);
            }
            let is_overdue = Instant::now() >= pause_at && !self.context.health.pause.is_by_operator();
            if is_overdue && let Err(error) = self.pause_consumer(job).await {
                // The lane keeps the lease, so this instance at least receives no more.
                let error = format!("{}; failed to record the pause: {}", pause_reason(job), chain(&error));
                let backoff = self.pause_for_infrastructure(&Failed::transient(error));
                self.connection.release().await;
                self.context.stop.run_until_cancelled(sleep(backoff)).await?;
            }
        }
        Some(false)
    }

    async fn mark_unverified(&mut self, job: &Job) -> Option<()> {
        let mode = Arc::clone(&self.mode);
        let (leasing, store) = verifier(&mode)?;
        let lease = self.held.as_ref()?.lease.clone();
        let key =
            LeaseKey { token: format!("{}{UNVERIFIED}", lease.key.token), ..LeaseKey::clone(&lease.key) };
        let duration = self.context.settings.lease;
        let requested_at = Instant::now();
        let arguments = (store, &lease.key, &key.token, duration);
        self.connection
            .call(&arguments, |session, _, (store, key, token, duration)| {
                store.replace_token(session, key, token, *duration)
            })
            .await?;
        let grant = Grant {
            key: Arc::new(key),
            attempt: lease.attempt,
            idempotency_key: lease.idempotency_key,
            duration,
            requested_at,
        };
        self.held = Some(hold(leasing, grant, job));
        Some(())
    }

    async fn pause_consumer(&mut self, job: &Job) -> Result<(), StoreError> {
        // The pause takes a connection of its own.
        self.connection.release_for_call().await;
        let context = &*self.context;
        let reason = pause_reason(job);
        self.connection.store.consumer_control().pause(&context.consumer, &reason).await?;
        tracing::error!(consumer = %context.consumer, reason = %inert(&reason), "paused the consumer");
        context.health.record_error(&reason);
        context.health.pause.set_by_operator(true);
        Ok(())
    }

    /// Precedes a repeated call. The previous holder may have paused the consumer since this instance last read that.
    pub(super) async fn check_not_paused(&mut self) -> Result<(), Verdict> {
        let control = self.connection.store.consumer_control();
        self.connection.release_for_call().await;
        match control.pauses(Some(&self.context.consumer)).await {
            Ok(pauses) if pauses.is_empty() => Ok(()),
            // The instance's own query reports the pause or the error.
            _ => Err(Verdict::InFlight(MAX_RECHECK)),
        }
    }

    /// Returns whether the message has an inbox record, which is then durable, and in that case clears the lease. `None` on shutdown.
    pub(super) async fn verify(&mut self, job: &Job) -> Option<bool> {
        let mode = Arc::clone(&self.mode);
        let (_, store) = verifier(&mode)?;
        let key = match &self.held {
            Some(held) => Arc::clone(&held.lease.key),
            None => Arc::new(LeaseKey::new(self.context.consumer.clone(), job.id.clone())),
        };
        // The group's leader needs a connection, so members that kept theirs could wait for ever.
        self.connection.release().await;
        let (group, reply) = self.context.verifications.join(Arc::clone(&key));
        if let Some(group) = group
            && let Err(error) = self.lead_verifications(store, group).await
        {
            tracing::debug!(consumer = %self.context.consumer, error = %inert(chain(&error)), "failed to look up inbox records; retrying each alone");
        }
        if let Ok(is_recorded) = reply.await {
            self.connection.rule_out_outage();
            return Some(is_recorded);
        }
        let recorded = self
            .connection
            .call(&(store, [&*key]), |session, _, (store, keys)| store.verify_records(session, keys))
            .await?;
        Some(recorded == [true])
    }

    async fn lead_verifications(
        &mut self,
        store: &dyn AnyLeaseStore,
        mut group: Group<Arc<LeaseKey>, bool>,
    ) -> Result<(), StoreError> {
        let context = Arc::clone(&self.context);
        let _turn = context.verifications.turn().await;
        self.connection.open().await?;
        let keys = Vec::from_iter(group.close().into_iter().map(Arc::as_ref));
        let recorded = self
            .connection
            .call_once(&(store, keys), |session, _, (store, keys)| store.verify_records(session, keys))
            .await?;
        let size = recorded.iter().filter(|is_recorded| **is_recorded).count();
        if size > 0 {
            context.metrics.committed(size);
        }
        group.reply(recorded);
        Ok(())
    }

    /// Precedes the acknowledgement of a duplicate, whose record a callee may have committed asynchronously. `None` on shutdown.
    pub(super) async fn make_records_durable(&mut self) -> Option<()> {
        let mode = Arc::clone(&self.mode);
        let Some((_, store)) = verifier(&mode) else { return Some(()) };
        self.connection.call(&store, |session, _, store| store.sync_records(session)).await
    }
}

fn verifier(mode: &Mode) -> Option<(&Leasing, &dyn AnyLeaseStore)> {
    let Mode::Leased(leasing) = mode else { return None };
    leasing.is_verified.then_some((leasing, &*leasing.store))
}

fn pause_reason(job: &Job) -> String {
    format!(
        "the application reported success for message {}, but committed no inbox record within {RECORD_WAIT:?}. It must insert the \
         record into inbox_messages of this database, in the transaction of its work, and commit before it responds. Fix that and run \
         `aftercommit consumer resume`, which sends the messages of `aftercommit inbox list --state unfinished` again; first insert the \
         record of each whose work was done",
        readable(job.id.as_str(), MAX_FIELD)
    )
}
