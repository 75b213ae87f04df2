//! A lane's database connection: borrowing it, reconnecting, and the claim that is sent ahead.

use std::sync::Arc;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, MessageId};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::sessions::Sessions;
use super::transaction::{Transaction, TransactionEnd};
use crate::backoff::{conflict_backoff, outage_backoff};
use crate::handler::call::AnyHandler;
use crate::health::Busy;
use crate::health::gate::Paused;
use crate::job::Job;
use crate::store::erased::{AnySession, AnyStore, Call};
use crate::store::{Fault, NextClaim, StoreError};

/// A session call that runs outside the handler's transaction.
type SessionCall<A, T> = for<'a> fn(&'a mut dyn AnySession, &'a ConsumerName, &'a A) -> Call<'a, T>;

pub(crate) struct Connection {
    context: Arc<Context>,
    pub(super) store: Arc<dyn AnyStore>,
    sessions: Sessions,
    /// Set while the lane has borrowed one that is in a known state.
    session: Option<Box<dyn AnySession>>,
    /// The id that the session's open transaction has claimed ahead.
    claimed_ahead: Option<MessageId>,
    /// How many times in a row the database was unavailable.
    failures: u32,
    /// Stops receiving, from the first sign of an outage until a call succeeds or the lane stops trying.
    paused: Option<Paused>,
    /// Set during the completion of a lease handler's call. Unless that commits, the call is repeated, so it continues through a pause
    /// or a graceful shutdown.
    pub(super) is_completing: bool,
    /// Set during the transaction before a lease handler's call.
    pub(super) is_preparing: bool,
    /// Leases may expire in an outage. Their holders get until then to renew them, because a takeover repeats a call.
    pub(super) no_takeover_before: Instant,
    pub(super) busy: Busy,
}

impl Connection {
    pub(crate) fn new(
        context: Arc<Context>,
        store: Arc<dyn AnyStore>,
        sessions: Sessions,
        busy: Busy,
    ) -> Self {
        Self {
            context,
            store,
            sessions,
            session: None,
            claimed_ahead: None,
            failures: 0,
            paused: None,
            is_completing: false,
            is_preparing: false,
            no_takeover_before: Instant::now(),
            busy,
        }
    }

    /// The token that ends the current work.
    pub(super) fn stop(&self) -> &CancellationToken {
        if self.is_completing { &self.context.health.ended } else { &self.context.stop }
    }

    /// Borrows a session, unless the lane has one.
    pub(super) async fn open(&mut self) -> Result<(), StoreError> {
        self.session = Some(self.take().await?);
        Ok(())
    }

    /// Like [`open`](Self::open), ahead of the lanes that are waiting.
    pub(super) async fn open_first(&mut self) -> Result<(), StoreError> {
        self.sessions.reserve_first().await;
        self.open().await
    }

    /// Whether another lane is waiting for a session.
    pub(super) fn is_contended(&self) -> bool {
        self.sessions.is_contended()
    }

    async fn take(&mut self) -> Result<Box<dyn AnySession>, StoreError> {
        self.undo_claim_ahead().await;
        if let Some(session) = self.session.take() {
            return Ok(session);
        }
        match self.sessions.take().await {
            Some(session) => Ok(session),
            None => self.store.open().await,
        }
    }

    /// Passes the session on to other lanes.
    pub(super) async fn release(&mut self) {
        self.put_session(self.context.settings.keeps_idle_sessions).await;
    }

    /// The same before a call that needs the pool, such as a lease handler's: a connection that the lane has opened returns to it.
    pub(super) async fn release_for_call(&mut self) {
        self.put_session(false).await;
    }

    /// The session's next user expects no open transaction.
    async fn put_session(&mut self, keeps_idle: bool) {
        self.undo_claim_ahead().await;
        self.sessions.put(self.session.take(), keeps_idle);
    }

    /// Lets the subscription receive again, because only the lane's next call can show whether the database is still unavailable.
    pub(super) fn stop_trying(&mut self) {
        self.paused = None;
    }

    /// Rolls back a claim that was sent ahead, so that the session is idle and no other instance waits for it.
    async fn undo_claim_ahead(&mut self) {
        if self.claimed_ahead.take().is_some()
            && let Some(mut session) = self.session.take()
        {
            match session.rollback().await {
                Ok(()) => self.session = Some(session),
                Err(_) => session.discard(),
            }
        }
    }

    /// Runs one transaction. If the lane can keep its session, the id from `next` is claimed with the COMMIT, which saves one of three
    /// round trips. Any other use of the connection rolls that claim back first. Returns `None` on shutdown.
    pub(super) async fn transact(
        &mut self,
        handler: &AnyHandler,
        jobs: &[Job],
        next: &mut NextClaim<'_>,
    ) -> Option<TransactionEnd> {
        self.claimed_ahead.take_if(|id| matches!(jobs, [job] if job.id == *id));
        // Other consumers' handlers may have every connection.
        let taken = match self.session {
            Some(_) => self.take().await,
            None => self.stop().clone().run_until_cancelled(self.take()).await?,
        };
        let session = match taken {
            Ok(session) => session,
            Err(error) => return Some(TransactionEnd::Store { error, handled: false }),
        };
        let context = &*self.context;
        let sessions = &self.sessions;
        let transaction = Transaction {
            store: &*self.store,
            handler,
            context,
            has_span: self.is_completing,
            is_preparation: self.is_preparing,
            busy: &self.busy,
            stop: self.stop(),
        };
        let expiry = session.expires_at();
        let mut next_id = None;
        let mut next = || {
            let is_expired = expiry.is_some_and(|at| Instant::now().into_std() >= at);
            let keeps_session = !is_expired && !sessions.is_contended();
            let record = if keeps_session { next() } else { None };
            next_id = record.as_ref().map(|record| record.id.clone());
            record
        };
        let (ended, kept) = transaction.run(session, jobs, &mut next).await;
        self.session = kept;
        if let TransactionEnd::Committed { has_claimed_next, .. } = ended {
            self.claimed_ahead = next_id.filter(|_| has_claimed_next);
            self.rule_out_outage();
        }
        Some(ended)
    }

    pub(super) async fn call_once<A: Sync + ?Sized, T: Send>(
        &mut self,
        arguments: &A,
        call: SessionCall<A, T>,
    ) -> Result<T, StoreError> {
        let mut session = self.take().await?;
        let result = call(&mut *session, &self.context.consumer, arguments).await;
        if result.is_ok() {
            self.session = Some(session);
            self.rule_out_outage();
        } else {
            session.discard();
        }
        result
    }

    /// Retries a call until it succeeds. Returns `None` on shutdown.
    pub(crate) async fn call<A: Sync + ?Sized, T: Send>(
        &mut self,
        arguments: &A,
        call: SessionCall<A, T>,
    ) -> Option<T> {
        self.call_unless(|_| false, arguments, call).await?.ok()
    }

    /// Like [`call`](Self::call), but returns an error for which the lane does not wait.
    pub(super) async fn call_unless<A: Sync + ?Sized, T: Send>(
        &mut self,
        is_final: fn(&StoreError) -> bool,
        arguments: &A,
        call: SessionCall<A, T>,
    ) -> Option<Result<T, StoreError>> {
        let mut errors = 0_u32;
        loop {
            errors = errors.saturating_add(1);
            match self.call_once(arguments, call).await {
                Err(error) if !is_final(&error) => {
                    if !self.recover(&error, errors).await {
                        return None;
                    }
                }
                result => return Some(result),
            }
        }
    }

    /// Backs off after the `nth` conflict, or pauses consumption and reconnects after any other error. Returns `false` on shutdown.
    pub(super) async fn recover(&mut self, error: &StoreError, nth: u32) -> bool {
        let stop = self.stop().clone();
        if error.fault() == Fault::Conflict {
            self.busy.touch();
            self.release().await;
            return stop.run_until_cancelled(sleep(conflict_backoff(nth))).await.is_some();
        }
        let consumer = &self.context.consumer;
        let fault = error.fault().as_str();
        let reason = chain(error);
        // One dead connection may just have expired, so it is not yet an outage.
        if self.failures > 0 {
            tracing::warn!(%consumer, fault, error = %inert(&reason), "the database is unavailable; pausing consumption");
        } else {
            tracing::info!(%consumer, fault, error = %inert(&reason), "lost the lane's database connection; reconnecting");
        }
        if self.paused.is_none() {
            self.paused = Some(self.context.database_gate.pause(&reason));
            self.context.metrics.pauses.increment(1);
        }
        stop.run_until_cancelled(self.reconnect()).await.is_some()
    }

    async fn reconnect(&mut self) {
        let began = Instant::now();
        loop {
            self.busy.touch();
            // The first reconnect is immediate.
            if let Some(step) = self.failures.checked_sub(1) {
                self.release().await;
                sleep(outage_backoff(step)).await;
            }
            self.failures = self.failures.saturating_add(1);
            let Err(error) = self.open().await else { break };
            tracing::warn!(error = %inert(chain(&error)), "the database is still unavailable");
        }
        let grace = began.elapsed().min(self.context.settings.lease / 6);
        self.no_takeover_before = self.no_takeover_before.max(Instant::now() + grace);
        if self.context.is_leased && !self.is_completing {
            self.release().await;
            sleep_until(self.no_takeover_before).await;
        }
    }

    /// Follows a success, or a failure that is the handler's, even if it broke the connection.
    pub(super) fn rule_out_outage(&mut self) {
        self.failures = 0;
        if self.paused.take().is_some() {
            tracing::info!(consumer = %self.context.consumer, "the database is available again");
        }
    }
}
