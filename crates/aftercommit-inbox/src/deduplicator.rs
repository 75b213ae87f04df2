//! The inbox without a broker: runs a closure once per id, for webhooks and for receive loops of your own.

mod builder;
mod error;
mod in_flight;
mod pruning;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::handling::{Cause, Handling, detect_append};
use aftercommit_core::{ConsumerName, Failure, Fault, MessageId, StoreError};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::DropGuard;

pub use self::builder::DeduplicatorBuilder;
pub use self::error::OnceError;
use self::in_flight::InFlight;
use crate::backoff::conflict_backoff;
use crate::erase::downcast;
use crate::handler::call::lost_connection;
use crate::lane::sessions::Sessions;
use crate::lane::transaction::claim;
use crate::metrics::Metrics;
use crate::metrics::outcome::Outcome;
use crate::store::erased::AnySession;
use crate::store::{InboxStore, PartlyApplied, is_caused_by};

/// Runs a closure once per id, in the transaction that records the id in the inbox. Cheap to clone.
///
/// It has a [`Consumer`](crate::Consumer)'s claim, proof and tables. The caller acknowledges: respond with success, or delete the
/// message, only after [`once`](Self::once) has returned `Ok`.
///
/// ```no_run
/// # use aftercommit_inbox::InboxStore;
/// # struct PgConnection;
/// # async fn insert_payment(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// # async fn example(inbox: impl InboxStore<Connection = PgConnection>) -> Result<(), aftercommit_core::BoxError> {
/// use aftercommit_inbox::{Deduplicator, Retention};
///
/// let webhooks = Deduplicator::builder(inbox, "payment-webhooks").retention(Retention::days(30)).start().await?;
/// match webhooks.once("evt-17", async |db| Ok(insert_payment(db, 490).await?)).await? {
///     Some(()) => println!("applied"),
///     None => println!("duplicate"),
/// }
/// # Ok(()) }
/// ```
#[non_exhaustive]
pub struct Deduplicator<S: InboxStore>(Arc<Shared<S>>);

struct Shared<S: InboxStore> {
    store: Arc<S>,
    consumer: ConsumerName,
    deadline: Duration,
    sessions: Sessions,
    lanes: Semaphore,
    in_flight: InFlight,
    metrics: Arc<Metrics>,
    _pruning: DropGuard,
}

impl<S: InboxStore> Deduplicator<S> {
    /// Runs `effect` unless the inbox has a record of `id`, and commits its writes together with that record.
    ///
    /// Returns the closure's value after the commit, or `None` for a duplicate. While another call or process has the id in an open
    /// transaction, this one waits for its outcome. The closure follows the rules of a [`Handler`](crate::Handler), and
    /// `?` in it accepts any error, including `anyhow::Error`.
    ///
    /// # Errors
    /// [`OnceError`]. Do not acknowledge the message. Calling again with the same id is always safe.
    ///
    /// # Cancel safety
    /// A dropped future, as when an HTTP client disconnects, closes its connection. The writes and the record are then both
    /// committed or both rolled back, and the next call finds out which.
    pub async fn once<T>(
        &self,
        id: &str,
        effect: impl AsyncFnOnce(&mut S::Connection) -> Result<T, Failure>,
    ) -> Result<Option<T>, OnceError> {
        let metrics = &self.0.metrics;
        let id = MessageId::new(id)?;
        let result = self.0.transact(&id, effect).await;
        match &result {
            Ok(Some(_)) => metrics.outcome(Outcome::Applied),
            Ok(None) => metrics.outcome(Outcome::Duplicate),
            Err(OnceError::Store(error)) => metrics.fault(error.fault()),
            Err(_) => {}
        }
        result
    }
}

impl<S: InboxStore> Shared<S> {
    /// A session that is dropped inside its transaction closes its connection.
    async fn transact<T>(
        &self,
        id: &MessageId,
        effect: impl AsyncFnOnce(&mut S::Connection) -> Result<T, Failure>,
    ) -> Result<Option<T>, OnceError> {
        let started = Instant::now();
        let remaining = || self.deadline.saturating_sub(started.elapsed());
        let expired = |_| OnceError::DeadlineExceeded(self.deadline);
        // Copies of a slow message wait without a connection, so that they do not delay other ids.
        let _turn = timeout(remaining(), self.in_flight.enter(id)).await.map_err(expired)?;
        let queue = async {
            let permit = self.lanes.acquire().await;
            let mut lane = self.sessions.for_lane();
            let idle = lane.take().await;
            (permit, lane, idle)
        };
        // Without this reserve, every call would get its lane too late to finish during an overload.
        let (_permit, mut lane, idle) = timeout(remaining() / 2, queue).await.map_err(expired)?;
        let (mut session, is_new) = timeout(remaining(), self.claim(idle, id)).await.map_err(expired)??;
        if !is_new {
            // This waits until the existing record is durable.
            session.rollback().await?;
            lane.put(Some(session), true);
            return Ok(None);
        }
        let call = timeout(remaining(), effect(downcast(session.connection())?));
        let handling = Handling::current().caused_by(Some(Cause::transaction(&self.consumer, id)));
        let (called, has_appended) = detect_append(handling.scope(call)).await;
        match called.map_err(expired)? {
            Ok(value) => {
                session.prove_and_commit(&self.consumer, &[id]).await?;
                if has_appended {
                    self.store.wake_relays();
                }
                lane.put(Some(session), true);
                Ok(Some(value))
            }
            Err(failure) => {
                let error = OnceError::of_effect(failure, &*self.store);
                if !error.is_connection_usable() {
                    return Err(error);
                }
                match session.rollback().await {
                    Ok(()) => {}
                    Err(ended) if is_caused_by::<PartlyApplied>(&ended) => return Err(ended.into()),
                    Err(ended) => {
                        let OnceError::Failed(failure) = &error else { return Err(error) };
                        return Err(lost_connection(failure, &ended).map_or(error, OnceError::Store));
                    }
                }
                let had_conflict = session.had_conflict();
                lane.put(Some(session), true);
                Err(match error {
                    OnceError::Failed(failure) if had_conflict => {
                        StoreError::new(Fault::Conflict, failure.chain()).into()
                    }
                    error => error,
                })
            }
        }
    }

    /// Begins a transaction and claims the id. Returns whether the claim is new.
    async fn claim(
        &self,
        mut idle: Option<Box<dyn AnySession>>,
        id: &MessageId,
    ) -> Result<(Box<dyn AnySession>, bool), StoreError> {
        let mut conflicts = 0;
        loop {
            let is_reused = idle.is_some();
            let mut session = match idle.take() {
                Some(session) => session,
                None => Box::new(self.store.open().await?),
            };
            let error = match claim(&mut *session, &self.consumer, &[id]).await {
                Ok(claimed) => return Ok((session, claimed == [true])),
                Err(error) => error,
            };
            // Another process may hold the claim for longer than the lock timeout.
            if error.fault() == Fault::Conflict {
                if session.rollback().await.is_ok() {
                    idle = Some(session);
                }
                conflicts += 1;
                sleep(conflict_backoff(conflicts)).await;
                continue;
            }
            session.discard();
            // An idle connection may just have been closed.
            if !(is_reused && error.fault() == Fault::Unavailable) {
                return Err(error);
            }
        }
    }
}

impl<S: InboxStore> Clone for Deduplicator<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: InboxStore> std::fmt::Debug for Deduplicator<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deduplicator").field("consumer", &self.0.consumer).finish_non_exhaustive()
    }
}
