//! The inbox without a broker: runs a closure once per id, for webhooks and for receive loops of your own.

mod builder;
mod error;
mod in_flight;
mod pruning;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, Failure, Fault, MessageId, StoreError, backoff};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::DropGuard;

pub use self::builder::DeduplicatorBuilder;
pub use self::error::OnceError;
use self::in_flight::InFlight;
use crate::lane::sessions::Sessions;
use crate::lane::transaction::claim;
use crate::metrics::Metrics;
use crate::metrics::outcome::Outcome;
use crate::store::{InboxStore, PartlyApplied, Session, is_caused_by};

const CONFLICT_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(500));

/// Runs a closure once per id, in the transaction that records the id in the inbox. Cheap to clone.
///
/// It has a [`Consumer`](crate::Consumer)'s claim, proof and tables. The caller acknowledges: respond with success, or delete the
/// message, only after [`once`](Self::once) has returned `Ok`.
///
/// ```no_run
/// # use aftercommit_inbox::{InboxStore, RetentionStore};
/// # struct PgConnection;
/// # async fn insert_payment(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// # async fn example(inbox: impl InboxStore<Connection = PgConnection> + RetentionStore) -> Result<(), aftercommit_core::BoxError> {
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
    sessions: Sessions<S::Session>,
    lanes: Semaphore,
    in_flight: InFlight,
    metrics: Arc<Metrics>,
    _pruning: DropGuard,
}

impl<S: InboxStore> Deduplicator<S> {
    /// Runs `effect` unless the inbox has a record of `id`, and commits its writes together with that record.
    ///
    /// Returns the closure's value after the commit, or `None` for a duplicate. While another call or process has the id in an open
    /// transaction, this one waits for its outcome. The closure follows the rules of a [`Handler`](crate::Handler).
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
        let Shared { metrics, in_flight, .. } = &*self.0;
        let id = MessageId::new(id)?;
        // Copies of a slow message wait without a connection, so that they do not delay other ids.
        let _turn = in_flight.enter(&id).await;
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
        let _permit = self.lanes.acquire().await;
        let mut lane = self.sessions.for_lane();
        let (mut session, is_new) = self.claim(lane.take().await, id).await?;
        if !is_new {
            // This waits until the existing record is durable.
            session.rollback().await?;
            lane.put(Some(session), true);
            return Ok(None);
        }
        let called = timeout(self.deadline, effect(session.connection())).await;
        match called.map_err(|_| OnceError::DeadlineExceeded(self.deadline))? {
            Ok(value) => {
                session.prove_and_commit(&self.consumer, &[id]).await?;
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
                    Err(_) => return Err(error),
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
        mut idle: Option<S::Session>,
        id: &MessageId,
    ) -> Result<(S::Session, bool), StoreError> {
        let (started, mut conflicts) = (Instant::now(), 0);
        loop {
            let is_reused = idle.is_some();
            let mut session = match idle.take() {
                Some(session) => session,
                None => self.store.open().await?,
            };
            let error = match claim(&mut session, &self.consumer, &[id]).await {
                Ok(claimed) => return Ok((session, claimed == [true])),
                Err(error) => error,
            };
            // Another process may hold the claim for longer than the lock timeout.
            if error.fault() == Fault::Conflict && started.elapsed() < self.deadline {
                if session.rollback().await.is_ok() {
                    idle = Some(session);
                }
                conflicts += 1;
                sleep(backoff::delay(conflicts, CONFLICT_BACKOFF.0, CONFLICT_BACKOFF.1)).await;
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
