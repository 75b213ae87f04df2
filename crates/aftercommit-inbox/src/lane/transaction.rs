//! One transaction: claim, handle, prove, commit. The [`plan`](crate::lane::plan) decides what follows it.

use std::pin::pin;

use aftercommit_core::driver::handling::{Cause, Handling, detect_append};
use aftercommit_core::driver::trace;
use aftercommit_core::{BoxFuture, ConsumerName, Failure, FailureClass, Message, MessageId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use crate::failures::{StoredRow, stored_rows};
use crate::handler::Handled;
use crate::handler::call::{AnyHandler, CallError, in_span, lost_connection};
use crate::health::Busy;
use crate::job::{Failed, Job, Recorded, Verdict};
use crate::lane::batch_size::BATCH_BUDGET;
use crate::lane::context::Context;
use crate::lane::reused_id::{Reuse, first_reuse};
use crate::lease::preparation::CALL_FOLLOWS;
use crate::store::erased::{AnySession, AnyStore};
use crate::store::{
    BATCH_LOCK_TIMEOUT, ClaimHeld, Fault, InboxRecord, NextClaim, PartlyApplied, StoreError, WriteLockHeld,
    is_caused_by,
};

/// How a transaction ended. Only `Committed` and `Prepared` have changed the database, except that after [`Fault::Unknown`] the outcome
/// is unknown.
pub(crate) enum TransactionEnd {
    /// Committed, or ended with nothing to commit. The verdicts belong to the first jobs; the other jobs were not started.
    Committed { verdicts: Vec<Verdict>, wrote: bool, has_claimed_next: bool },
    /// A preparation has committed without the inbox record, and the call follows.
    Prepared,
    /// A handler failed, or a job reuses an id; the index is of that job, where it is known. `slow`: the call lasted long enough to
    /// have hit the lock timeout of a batch. Handlers may wrap or replace the database's error, so the duration decides.
    Failed { job: Option<usize>, failed: Failed, slow: bool },
    /// A handler returned an infrastructure failure that is not the store's. The index is as in `Failed`.
    Infrastructure { job: Option<usize>, failed: Failed },
    /// A handler found the database unavailable. `explicit`: an inbox statement was refused, or the disk is full.
    Unavailable { explicit: bool, error: StoreError },
    /// An inbox statement failed, or a handler's statement conflicted. `handled`: a handler had run and may be the
    /// cause.
    Store { error: StoreError, handled: bool },
}

/// The context of one transaction, apart from its session.
pub(crate) struct Transaction<'a> {
    pub(crate) store: &'a dyn AnyStore,
    pub(crate) handler: &'a AnyHandler,
    pub(crate) context: &'a Context,
    /// Set in lease mode, where the span began with the handler's effect.
    pub(crate) has_span: bool,
    /// Whether the handler is the [preparation](crate::lease::preparation) of a lease handler's call.
    pub(crate) is_preparation: bool,
    pub(crate) busy: &'a Busy,
    pub(crate) stop: &'a CancellationToken,
}

impl Transaction<'_> {
    /// Runs the transaction. Any failure rolls all of it back. `next` supplies a record to claim with the COMMIT.
    /// Returns the session too, if it is still usable.
    pub(crate) async fn run(
        &self,
        mut session: Box<dyn AnySession>,
        jobs: &[Job],
        next: &mut NextClaim<'_>,
    ) -> (TransactionEnd, Option<Box<dyn AnySession>>) {
        let mut ended = match self.try_run(&mut *session, jobs, next).await {
            Ok(ended) => return (ended, Some(session)),
            Err(ended) => ended,
        };
        let usable = match &ended {
            // A handler that did not return may have been interrupted during a statement.
            TransactionEnd::Failed { failed, .. } => failed.returned.is_some(),
            // After an abort, the handler may have left the connection in any state.
            TransactionEnd::Store { error, .. } => matches!(error.fault(), Fault::Conflict | Fault::Refused),
            TransactionEnd::Committed { .. }
            | TransactionEnd::Prepared
            | TransactionEnd::Unavailable { .. }
            | TransactionEnd::Infrastructure { .. } => false,
        };
        if !usable {
            session.discard();
            return (ended, None);
        }
        match session.rollback().await {
            Ok(()) => {
                if session.had_conflict()
                    && let TransactionEnd::Failed { failed, .. } = &ended
                {
                    let error = StoreError::new(Fault::Conflict, &failed.error);
                    ended = TransactionEnd::Store { error, handled: true };
                }
                return (ended, Some(session));
            }
            Err(error) if is_caused_by::<PartlyApplied>(&error) => {
                ended = TransactionEnd::Store { error, handled: true };
            }
            Err(error) => {
                // The handler's own error may only be a consequence of ending the transaction.
                if let (Fault::Aborted, TransactionEnd::Failed { failed, .. }) = (error.fault(), &mut ended) {
                    failed.error = format!("{error}: {}", failed.error);
                    failed.broke_transaction = true;
                }
                if let TransactionEnd::Failed { failed: Failed { returned: Some(failure), .. }, .. } = &ended
                    && let Some(error) = lost_connection(failure, &error)
                {
                    ended = TransactionEnd::Unavailable { explicit: false, error };
                }
            }
        }
        session.discard();
        (ended, None)
    }

    async fn try_run(
        &self,
        session: &mut dyn AnySession,
        jobs: &[Job],
        next: &mut NextClaim<'_>,
    ) -> Result<TransactionEnd, TransactionEnd> {
        let by_id = self.claim(session, jobs).await.map_err(unhandled)?;
        let mut claimed = by_id.clone();
        claimed.sort_unstable();
        // Before any handler, because later messages of its key may have to wait for the dead letter.
        let reuse = first_reuse(session, &self.context.consumer, self.handler, jobs, &claimed).await;
        if let Some(Reuse { job, failed }) = reuse.map_err(|error| unhandled(before_handlers(error)))? {
            return Err(TransactionEnd::Failed { job: Some(job), failed, slow: false });
        }
        let (handled, has_appended) = detect_append(pin!(self.handle(session, jobs, &claimed))).await;
        let handled = handled?;
        if self.is_preparation && handled == [CALL_FOLLOWS] {
            session.unclaim(&self.context.consumer, &[&jobs[0].id]).await?;
            session.prove_and_commit(&self.context.consumer, &[]).await?;
            if has_appended {
                self.store.wake_relays();
            }
            return Ok(TransactionEnd::Prepared);
        }
        let (done, not_started) = claimed.split_at(handled.len());
        let decided = not_started.first().copied().unwrap_or(jobs.len());
        let ids = |is_done: bool| -> Vec<&MessageId> {
            by_id
                .iter()
                .filter(|&&index| (index < decided) == is_done)
                .map(|&index| &jobs[index].id)
                .collect()
        };
        let mut has_claimed_next = false;
        if done.is_empty() {
            session.rollback().await.map_err(unhandled)?;
        } else {
            if !not_started.is_empty() {
                session.unclaim(&self.context.consumer, &ids(false)).await?;
            }
            remove_rows(session, jobs, done).await?;
            has_claimed_next = session.commit_and_claim(&self.context.consumer, &ids(true), next).await?;
            if has_appended {
                self.store.wake_relays();
            }
        }
        let mut verdicts: Vec<Verdict> = (0..decided).map(|_| Verdict::Duplicate).collect();
        for (&index, handled) in done.iter().zip(handled) {
            verdicts[index] = handled.into();
        }
        Ok(TransactionEnd::Committed { verdicts, wrote: !done.is_empty(), has_claimed_next })
    }

    /// Returns the indexes of the jobs that are not duplicates, in the order of their ids.
    async fn claim(&self, session: &mut dyn AnySession, jobs: &[Job]) -> Result<Vec<usize>, StoreError> {
        // Sorted, because two batches with the same ids in different orders would deadlock.
        let mut order: Vec<usize> = (0..jobs.len()).collect();
        order.sort_unstable_by_key(|&index| &jobs[index].id);
        let records: Vec<InboxRecord> = order.iter().map(|&index| jobs[index].record()).collect();
        let fresh = claim_records(session, &self.context.consumer, &records).await?;
        Ok(order.into_iter().zip(fresh).filter_map(|(index, fresh)| fresh.then_some(index)).collect())
    }

    /// Handles the claimed jobs in order, until the time budget is spent or a shutdown begins.
    async fn handle(
        &self,
        session: &mut dyn AnySession,
        jobs: &[Job],
        claimed: &[usize],
    ) -> Result<Vec<Handled>, TransactionEnd> {
        let Context { product, subscription, settings, .. } = self.context;
        let messages: Vec<&Message> = claimed.iter().map(|&index| &*jobs[index].message).collect();
        let per_call = if self.handler.is_batch() { jobs.len() } else { 1 };
        let mut handled = Vec::with_capacity(claimed.len());
        let commit_at = Instant::now() + BATCH_BUDGET;
        for messages in messages.chunks(per_call) {
            let called = Instant::now();
            if !handled.is_empty() {
                if called >= commit_at {
                    break;
                }
                session.between_handlers().await?;
            }
            if self.stop.is_cancelled() {
                break;
            }
            if messages.len() == 1 {
                session.before_handler(&jobs[claimed[handled.len()]].id);
            }
            self.busy.touch();
            let span =
                if self.has_span { Span::current() } else { trace::process(product, subscription, messages) };
            let call = self.handler.call(session.connection(), messages, settings.deadline);
            // A batch handler's ids would depend on the batch, and a generated message id changes on redelivery.
            let first = &jobs[claimed[handled.len()]];
            let has_stable_cause = !self.handler.is_batch() && first.generated_key.is_none();
            let cause = has_stable_cause.then(|| Cause::transaction(&self.context.consumer, &first.id));
            let call = Handling::new(messages, jobs[claimed[0]].is_rebuilt).caused_by(cause).scope(call);
            let result = tokio::select! {
                biased;
                result = in_span(&span, call) => result,
                // As at the deadline. A test's pool is closed next, and would wait for this connection.
                () = self.context.health.ended.cancelled(), if settings.hooks.test.is_some() => {
                    Err(CallError::Interrupted("the test ended during the handler's call".to_owned()))
                }
            };
            match result {
                Ok(results) => handled.extend(results),
                Err(error) => {
                    let job = (messages.len() == 1 || self.handler.may_stop_early())
                        .then(|| claimed[handled.len()]);
                    return Err(self.after_failed_call(job, error, called.elapsed() >= BATCH_LOCK_TIMEOUT));
                }
            }
        }
        Ok(handled)
    }

    /// Returns the store error that a handler's failure amounts to, or `None` if the message itself failed.
    fn fault_of(&self, failure: &Failure) -> Option<StoreError> {
        if failure.class() == FailureClass::Infrastructure {
            return Some(StoreError::new(Fault::Unavailable, failure.chain()));
        }
        if failure.is_stated() {
            return None;
        }
        if let Some(fault) = self.store.classify(failure.source()?) {
            return Some(StoreError::new(fault, failure.chain()));
        }
        // A statement of the store, such as that of a sequence, may have timed out on another instance's lock.
        let error = failure.find::<StoreError>()?;
        let is_locked = error.fault() == Fault::Conflict && !is_caused_by::<WriteLockHeld>(error);
        is_locked.then(|| StoreError::new(Fault::Conflict, failure.chain()).with_source(ClaimHeld))
    }

    fn after_failed_call(&self, job: Option<usize>, error: CallError, slow: bool) -> TransactionEnd {
        match error {
            CallError::Failed(failure)
                if failure.class() == FailureClass::Infrastructure
                    && !failure.source().is_some_and(|source| source.is::<StoreError>()) =>
            {
                TransactionEnd::Infrastructure { job, failed: failure.into() }
            }
            CallError::Failed(failure) => match self.fault_of(&failure) {
                Some(error) if error.fault() == Fault::Conflict => error.into(),
                // A full disk affects every message, so this one is not charged.
                Some(error) => TransactionEnd::Unavailable {
                    explicit: failure.is_stated() || error.fault() == Fault::Full,
                    error,
                },
                None => TransactionEnd::Failed { job, failed: failure.into(), slow },
            },
            CallError::Interrupted(error) => {
                TransactionEnd::Failed { job, failed: Failed::transient(error), slow }
            }
        }
    }
}

/// Deletes the rows that the handled jobs were loaded from.
///
/// A row is missing if another instance took its key over and finished or dead-lettered it. Committing could then repeat a message
/// without an id, or break its key's order, so the transaction runs again without that key.
async fn remove_rows(
    session: &mut dyn AnySession,
    jobs: &[Job],
    handled: &[usize],
) -> Result<(), TransactionEnd> {
    let ids = Vec::from_iter(
        handled.iter().flat_map(|&index| stored_rows(&jobs[index].deliveries)).map(|row| row.id),
    );
    if ids.is_empty() {
        return Ok(());
    }
    let removed = session.failures().remove(&ids).await?;
    let is_stale = |delivery| StoredRow::of(delivery).is_some_and(|row| !removed.contains(&row.id));
    let stale = Vec::from_iter(
        handled
            .iter()
            .map(|&index| &jobs[index])
            .filter(|job| !job.has_effect && job.deliveries.iter().all(is_stale)),
    );
    if stale.is_empty() {
        return Ok(());
    }
    stale.iter().flat_map(|job| stored_rows(&job.deliveries)).for_each(StoredRow::abandon_key);
    Err(unhandled(StoreError::new(Fault::Conflict, "another instance has taken over a stored message")))
}

/// Looks up an id with a claim that is rolled back.
pub(crate) fn find_record<'a>(
    session: &'a mut dyn AnySession,
    consumer: &'a ConsumerName,
    id: &'a MessageId,
) -> BoxFuture<'a, Result<Recorded, StoreError>> {
    Box::pin(async move {
        let recorded = match claim(session, consumer, &[id]).await {
            Ok(claimed) if claimed == [false] => Recorded::Yes,
            Ok(_) => Recorded::No,
            Err(error) if is_caused_by::<PartlyApplied>(&error) => Recorded::Partly,
            Err(error) => return Err(error),
        };
        session.rollback().await.map(|()| recorded)
    })
}

/// [`claim_records`] for ids without a type.
pub(crate) async fn claim(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<bool>, StoreError> {
    let records: Vec<InboxRecord> = ids.iter().map(|&id| id.clone().into()).collect();
    claim_records(session, consumer, &records).await
}

/// Begins a transaction and claims the records.
pub(super) async fn claim_records(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    records: &[InboxRecord],
) -> Result<Vec<bool>, StoreError> {
    let claimed = session.begin_and_claim_records(consumer, records).await.map_err(before_handlers)?;
    if claimed.len() == records.len() {
        return Ok(claimed);
    }
    let what = format!("the store returned {} results for {} claims", claimed.len(), records.len());
    Err(StoreError::new(Fault::Schema, what))
}

/// No handler has run yet, so no message causes a refusal: a missing privilege or table pauses consumption instead of
/// dead-lettering healthy messages.
fn before_handlers(error: StoreError) -> StoreError {
    match error.fault() {
        Fault::Refused | Fault::Aborted if !is_caused_by::<PartlyApplied>(&error) => {
            StoreError::new(Fault::Schema, "the database refused an inbox statement").with_source(error)
        }
        _ => error,
    }
}

/// An error that no handler has caused.
const fn unhandled(error: StoreError) -> TransactionEnd {
    TransactionEnd::Store { error, handled: false }
}

impl From<StoreError> for TransactionEnd {
    fn from(error: StoreError) -> Self {
        Self::Store { error, handled: true }
    }
}
