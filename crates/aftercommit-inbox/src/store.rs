//! What a database must do for the consumer core.

use std::error::Error;
use std::time::{Duration, Instant};

use aftercommit_core::{ConsumerName, MessageId};
pub use aftercommit_core::{Fault, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

/// How long a handler may wait for a lock in a transaction of several messages. Batches can deadlock where single
/// messages cannot, and this ends the wait much sooner than a database's deadlock detection.
pub const BATCH_LOCK_TIMEOUT: Duration = Duration::from_millis(50);

/// A database that remembers what was handled, in the same transaction as the handler's writes.
///
/// # What every implementation promises
/// - **Keys byte by byte.** `A` and `a`, `é` and `e` are different, whatever the database's default
///   collation is.
/// - **Durable.** A COMMIT that was answered survives a crash of the database, or
///   [`check`](Self::check) refuses to start and names the setting.
/// - **By code.** Errors are classified by SQLSTATE or vendor code, never by text.
/// - **Clean returns.** A connection goes back to a pool only outside a transaction and with the
///   session settings it came with; in doubt it is closed.
/// - **The database's clock.** Every time stored or compared is the database's.
#[async_trait]
pub trait InboxStore: Send + Sync + 'static {
    /// The driver's own connection, as handlers see it: already inside the transaction.
    type Connection: Send;
    /// One connection with the bookkeeping around it.
    type Session: Session<Connection = Self::Connection> + 'static;

    /// The database's name in logs, metrics and docs.
    fn product(&self) -> &'static str;

    /// How many sessions the consumer core may hold for good: at most the pool's size less two, so
    /// that bookkeeping and the application itself always find a connection; one where the database
    /// has one writer.
    fn max_sessions(&self) -> usize;

    /// Looks at schema and settings before anything is consumed.
    ///
    /// # Errors
    /// [`Fault::Unsafe`] when a COMMIT could vanish, [`Fault::Schema`] when the tables are missing
    /// or of another version, each naming what to do; [`Fault::Unavailable`] when the database
    /// cannot be asked.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    async fn check(&self) -> Result<(), StoreError>;

    /// Takes a connection, waiting for one as long as the pool's own limit allows.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] when there is none.
    ///
    /// # Cancel safety
    /// Cancel safe: a connection that was taken is returned or closed.
    async fn open(&self) -> Result<Self::Session, StoreError>;

    /// What a handler's error means, if the database's driver has something to say about it:
    /// [`Fault::Conflict`], [`Fault::Unavailable`] or [`Fault::Full`]; `None` for everything that is the handler's
    /// own affair. Implementations walk the chain of sources.
    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault>;

    /// When the newest record that [retention](crate::retention) has deleted was written. Default: none was deleted.
    ///
    /// # Errors
    /// [`StoreError`].
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError> {
        let _ = consumer;
        Ok(None)
    }
}

/// One connection, used by one lane.
///
/// # Order of calls
/// [`begin`](Self::begin) → [`claim`](Self::claim) → handler statements on
/// [`connection`](Self::connection), possibly each inside [`savepoint`](Self::savepoint) …
/// [`release`](Self::release) or [`rollback_to`](Self::rollback_to) → [`prove`](Self::prove) →
/// [`commit`](Self::commit); or [`rollback`](Self::rollback) at any point after `begin`.
/// The consumer uses the combined calls [`begin_and_claim`](Self::begin_and_claim) and
/// [`prove_and_commit`](Self::prove_and_commit). A session that wraps another should forward the provided methods too.
/// The counters are used outside a transaction only; each is its own commit.
///
/// # Cancel safety
/// No method is cancel safe. A dropped future leaves the connection in an unknown state: the
/// session notes that a call has not returned and closes the connection when it is dropped,
/// instead of giving it back. Nobody should rely on that: the consumer core never drops one.
///
/// # After an error
/// After any error but those of the counters, the only calls allowed are `rollback` and
/// [`discard`](Self::discard); after [`Fault::Unavailable`] and [`Fault::Unknown`] only `discard`.
#[async_trait]
pub trait Session: Send {
    /// The driver's own connection.
    type Connection: Send;

    /// Begins a transaction, with write intent and server-side time limits where the database has
    /// them.
    ///
    /// # Errors
    /// [`StoreError`].
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn begin(&mut self) -> Result<(), StoreError>;

    /// Claims ids for a consumer with one statement: `true` for each that is ours now, `false` for
    /// each that was handled before. Waits for a transaction of somebody else that has claimed the
    /// same id and not ended. `ids` must be sorted and distinct: two batches that claim the same
    /// ids in different orders would deadlock.
    ///
    /// # Errors
    /// [`StoreError`]; a duplicate is not an error and leaves the transaction alive.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError>;

    /// [`begin`](Self::begin) and [`claim`](Self::claim), for a transaction in which handlers will run.
    ///
    /// With several ids, an implementation should refuse a handler's own COMMIT, which would store the claims of
    /// unhandled messages, and limit handlers' lock waits to [`BATCH_LOCK_TIMEOUT`].
    ///
    /// # Errors
    /// Those of the two calls.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn begin_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        self.begin().await?;
        self.claim(consumer, ids).await
    }

    /// Called between two handlers of a batch. If the first ended the transaction, the second's writes would commit
    /// without a claim. A store that cannot refuse such writes checks the transaction here.
    ///
    /// # Errors
    /// [`Fault::Aborted`] when the transaction has ended or failed.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn between_handlers(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// The connection for the handler, inside the transaction. Nested `begin` makes savepoints.
    fn connection(&mut self) -> &mut Self::Connection;

    /// Begins a savepoint around one handler call.
    ///
    /// # Errors
    /// [`StoreError`].
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn savepoint(&mut self) -> Result<(), StoreError>;

    /// Keeps what was done since the savepoint.
    ///
    /// # Errors
    /// [`Fault::Aborted`] when the handler swallowed an error and the savepoint cannot be kept; then
    /// [`rollback_to`](Self::rollback_to) is still allowed.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn release(&mut self) -> Result<(), StoreError>;

    /// Undoes what was done since the savepoint. The transaction goes on.
    ///
    /// # Errors
    /// [`StoreError`]: the transaction as a whole is lost.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn rollback_to(&mut self) -> Result<(), StoreError>;

    /// Gives up claims of this transaction whose messages were not handled: a committed claim would make
    /// them duplicates.
    ///
    /// # Errors
    /// [`StoreError`].
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// The last statement before COMMIT. Proves that this is still the transaction that made the
    /// claims, that it is alive, and that it holds exactly the rows of `ids` (sorted, distinct).
    /// Without it a handler that swallowed an SQL error would be confirmed and lost: PostgreSQL
    /// answers COMMIT of a failed transaction with ROLLBACK and drivers call that success.
    ///
    /// # Errors
    /// [`Fault::Aborted`] when the proof fails.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// Commits.
    ///
    /// # Errors
    /// [`Fault::Conflict`] or [`Fault::Refused`] when the database answered that it did not commit;
    /// [`Fault::Unknown`] for everything else: it may have committed.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn commit(&mut self) -> Result<(), StoreError>;

    /// [`prove`](Self::prove) and [`commit`](Self::commit), in one round trip where the database allows it.
    ///
    /// # Errors
    /// Those of the two calls.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn prove_and_commit(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.prove(consumer, ids).await?;
        self.commit().await
    }

    /// Ends the transaction without its writes.
    ///
    /// # Errors
    /// [`StoreError`]: discard the session. [`Fault::Aborted`] when a handler had already ended the transaction.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn rollback(&mut self) -> Result<(), StoreError>;

    /// Counts one failure of a message in a commit of its own, and answers all of them.
    ///
    /// # Errors
    /// [`StoreError`]: not counted, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError>;

    /// Counts one start of a message in a commit of its own, unless the message is handled already,
    /// and answers the number of starts counted so far (0: handled already). Used for suspects only.
    ///
    /// # Errors
    /// [`StoreError`]: not counted, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError>;

    /// Forgets the starts of a message, and no failure: what was begun has ended, whatever came of it.
    ///
    /// # Errors
    /// [`StoreError`]: not forgotten, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn forget_starts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError>;

    /// Records a first start for each of `ids` (sorted, distinct) that has none, in one commit. Returns `true` for those
    /// and leaves the others unchanged.
    ///
    /// The default records nothing, so the consumer handles every redelivered message in isolation.
    ///
    /// # Errors
    /// [`StoreError`]: not recorded, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn record_first_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        let _ = consumer;
        Ok(vec![false; ids.len()])
    }

    /// [`forget_starts`](Self::forget_starts) for several messages.
    ///
    /// # Errors
    /// [`StoreError`]: not all forgotten, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        for id in ids {
            self.forget_starts(consumer, id).await?;
        }
        Ok(())
    }

    /// Forgets failures and starts of a message: after a confirmed parking or a replay.
    ///
    /// # Errors
    /// [`StoreError`]: not forgotten, or unknown.
    ///
    /// # Cancel safety
    /// Not cancel safe, see the trait.
    async fn forget_attempts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError>;

    /// When the consumer should replace this session, so that the pool's maximum lifetime applies to it. Default: never.
    fn expires_at(&self) -> Option<Instant> {
        None
    }

    /// Closes the connection instead of giving it back. The server rolls back what was open.
    fn discard(self);
}

/// The failures of one message so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failures {
    /// How many, this one included.
    pub count: u32,
    /// When the first was recorded, by the database's clock.
    pub first_at: OffsetDateTime,
    /// When the last was recorded, by the database's clock.
    pub last_at: OffsetDateTime,
}

impl Failures {
    /// Creates the result of [`Session::record_failure`].
    #[must_use]
    pub const fn new(count: u32, first_at: OffsetDateTime, last_at: OffsetDateTime) -> Self {
        Self { count, first_at, last_at }
    }
}
