//! The database interface of the inbox.

pub(crate) mod erased;
mod into_inbox;
pub(crate) mod record;

use std::any::Any;
use std::collections::HashSet;
use std::error::Error;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use aftercommit_core::{ConsumerName, MessageId};
pub(crate) use aftercommit_core::{Fault, StoreError};
use async_trait::async_trait;
use parking_lot::Mutex;
use time::OffsetDateTime;

pub use self::into_inbox::IntoInbox;
pub use self::record::InboxRecord;
use crate::control::ConsumerControl;
use crate::dead_letters::stored::FailureAdmin;
pub use crate::failures::record::Failures;
use crate::failures::{FailureSession, FailureStore};
use crate::retention::RetentionStore;

/// Returns the record of the message that a session handles next, if one is waiting. See [`Session::commit_and_claim`].
pub type NextClaim<'a> = dyn FnMut() -> Option<InboxRecord> + Send + 'a;

/// How long a handler may wait for a lock in a transaction of several messages. Batches can deadlock where single
/// messages cannot, and this ends the wait much sooner than a database's deadlock detection.
pub const BATCH_LOCK_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a claim waits for another transaction before it fails with [`ClaimHeld`]. A store rounds it up to what its database supports.
pub const CLAIM_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// The source of a [`Fault::Conflict`] error about a claim or a lease that another open transaction has locked.
///
/// That transaction may belong to a frozen instance, so the consumer handles other messages meanwhile. For a call with several
/// messages, it applies to at least one.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("another open transaction has claimed the message")]
#[non_exhaustive]
pub struct ClaimHeld;

/// The source of a [`Fault::Conflict`] error about a lock that every transaction of this process takes.
///
/// A transactional handler that returns this error spends an attempt: its own transaction holds the lock, so a rerun would fail again.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("this process holds the write lock")]
#[non_exhaustive]
pub struct WriteLockHeld;

/// The source of a [`Fault::Aborted`] error about a message whose claim a handler has committed, with only part of its writes.
///
/// A store that can tell such a claim from an inbox record returns this from every later claim of the message. The consumer then
/// dead-letters the message without running its handler.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error(
    "the message may be partly applied; to handle it again, undo its writes and delete its row from inbox_messages"
)]
#[non_exhaustive]
pub struct PartlyApplied;

pub(crate) fn is_caused_by<E: Error + 'static>(error: &StoreError) -> bool {
    error.source().is_some_and(<dyn Error>::is::<E>)
}

/// What [`Session::counters`] returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// The failed attempts since the first delivery or the last dead-lettering.
    pub failures: u32,
    /// The recorded starts that have not ended.
    pub starts: u32,
    /// The error of the last failure. It remains after the message is dead-lettered.
    pub last_error: Option<String>,
}

/// What the consumers and deduplicators of one store share; see [`InboxStore::shared_state`]. Clones refer to the same state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SharedState {
    /// Weak, because sessions refer to their store.
    pub(crate) budget: Arc<Mutex<Option<Weak<dyn Any + Send + Sync>>>>,
    pub(crate) ticks: crate::ticks::Ticks,
    pub(crate) unchecked: Arc<Mutex<HashSet<String>>>,
}

/// A database that records handled messages in the same transaction as the handler's writes.
///
/// # What every implementation guarantees
/// - **Bytewise keys.** `A` and `a`, or `é` and `e`, are different ids under any default collation.
/// - **Durability.** A successful COMMIT survives a database crash. Otherwise [`check`](Self::check) fails and names
///   the setting. A duplicate is acknowledged too, so its record must be as durable as a commit, on synchronous replicas as well,
///   when the call that reports it returns. For a claim, that call is the commit or rollback that follows.
/// - **Classification by code.** Errors are classified by SQLSTATE or vendor code, never by text.
/// - **Clean connections.** A connection returns to the pool only outside a transaction and with its original session
///   settings. In doubt, it is closed.
/// - **The database's clock** provides every time that is stored or compared.
///
/// # Cancel safety
/// All methods are cancel safe: they change nothing, and a connection that was acquired is returned or closed.
#[async_trait]
pub trait InboxStore: RetentionStore {
    /// The driver's connection type, which handlers receive inside the transaction.
    type Connection: Send;
    /// A connection together with its transaction state.
    type Session: Session<Connection = Self::Connection> + 'static;

    /// The database's name in logs, metrics and docs.
    fn product(&self) -> &'static str;

    /// How many sessions the lanes may hold at once.
    ///
    /// At most the pool size less two, so that bookkeeping and the application can always get a connection. It is 1 for
    /// a database with a single writer.
    fn max_sessions(&self) -> usize;

    /// Consumers that get the same state share [`max_sessions`](Self::max_sessions) and reuse each other's sessions.
    fn shared_state(&self) -> SharedState;

    /// Creates or upgrades the store's tables, as a `Service` does at startup.
    ///
    /// # Errors
    /// [`StoreError`] if the database is unavailable or refuses the change.
    async fn apply_migrations(&self) -> Result<(), StoreError>;

    /// Checks the database's settings, the schema, and the privileges of a [worker](crate::admin::Role::Worker).
    ///
    /// # Errors
    /// [`Fault::Unsafe`] if a COMMIT could be lost, or [`Fault::Schema`] if a table or a privilege is missing, or the tables have
    /// another version, each naming the fix. [`Fault::Unavailable`] if the database cannot be reached.
    async fn check(&self) -> Result<(), StoreError>;

    /// Acquires a connection, waiting up to the pool's timeout.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if no connection is available.
    async fn open(&self) -> Result<Self::Session, StoreError>;

    /// Classifies a handler's error by searching its source chain for a driver error.
    ///
    /// Returns [`Fault::Conflict`], [`Fault::Unavailable`] or [`Fault::Full`], or `None` for an ordinary handler
    /// failure.
    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault>;

    /// Wakes the relays of this database's outbox after a commit with events. It must not block.
    fn wake_relays(&self);

    /// Returns the store of [failures in the database](crate::driver::failures).
    fn failure_store(&self) -> Arc<dyn FailureStore>;

    /// Returns the calls behind [`StoredFailures`](crate::dead_letters::stored::StoredFailures).
    fn failure_admin(&self) -> Arc<dyn FailureAdmin>;

    /// Returns the store of [pauses, instances](crate::control) and the other records for operators.
    fn consumer_control(&self) -> Arc<dyn ConsumerControl>;

    /// Whether the inbox has no record of this consumer.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError>;

    /// When the newest record that [retention](crate::retention) has deleted was written.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails, or row-level security may hide its result.
    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError>;
}

/// One connection, used by one lane at a time.
///
/// # Order of calls
/// [`begin`](Self::begin) → [`claim`](Self::claim) → handler statements on
/// [`connection`](Self::connection), possibly each inside [`savepoint`](Self::savepoint) …
/// [`release`](Self::release) or [`rollback_to`](Self::rollback_to) → [`prove`](Self::prove) →
/// [`commit`](Self::commit); or [`rollback`](Self::rollback) at any point after `begin`.
/// The consumer uses the combined calls [`begin_and_claim_records`](Self::begin_and_claim_records) and
/// [`prove_and_commit`](Self::prove_and_commit).
/// The counter methods are called only outside a transaction, and each commits by itself.
///
/// # Cancel safety
/// No method is cancel safe. A dropped future leaves the connection in an unknown state, so a session with an
/// unfinished call closes its connection on drop instead of returning it to the pool. This is only a safeguard: the
/// consumer never drops these futures.
///
/// # After an error
/// After an error from any method but the counters, only `rollback` and [`discard`](Self::discard) may be called. After
/// [`Fault::Unavailable`] or [`Fault::Unknown`], only `discard` may be called.
#[async_trait]
pub trait Session: Send {
    /// The driver's connection type.
    type Connection: Send;

    /// Begins a transaction, with write intent and server-side timeouts where the database supports them.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    async fn begin(&mut self) -> Result<(), StoreError>;

    /// Claims ids for a consumer in one statement. Returns `true` for each new claim and `false` for each duplicate.
    ///
    /// Waits for any other open transaction that has claimed the same id. `ids` must be sorted and distinct, because
    /// two batches that claim the same ids in different orders would deadlock.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails. A duplicate is not an error, and leaves the transaction usable. For a claim that a
    /// handler has committed, see [`PartlyApplied`].
    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError>;

    /// [`begin`](Self::begin) and [`claim`](Self::claim), for a transaction in which handlers will run. Each new claim gets
    /// its record's event type. A duplicate keeps the type that it has.
    ///
    /// With several ids, an implementation should refuse a handler's own COMMIT, which would store the claims of
    /// unhandled messages, and limit handlers' lock waits to [`BATCH_LOCK_TIMEOUT`].
    ///
    /// # Errors
    /// Those of the two calls. A store with row locks should wait only for [`CLAIM_LOCK_TIMEOUT`], and then fail with [`ClaimHeld`].
    async fn begin_and_claim_records(
        &mut self,
        consumer: &ConsumerName,
        records: &[InboxRecord],
    ) -> Result<Vec<bool>, StoreError>;

    /// [`begin_and_claim_records`](Self::begin_and_claim_records) for records without a type.
    ///
    /// # Errors
    /// Those of that call.
    async fn begin_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        let records: Vec<InboxRecord> = ids.iter().map(|&id| id.clone().into()).collect();
        self.begin_and_claim_records(consumer, &records).await
    }

    /// Returns the inbox records of those `ids` (distinct) that have one, in any order. It is called outside a transaction, or
    /// between a claim and the first handler. Unlike [`has_records`](Self::has_records), it does not wait until they are durable.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn read_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<InboxRecord>, StoreError>;

    /// Names the message whose handler runs next, unless one call handles several. A store that cannot refuse a handler's COMMIT
    /// then knows which messages it has affected.
    fn before_handler(&mut self, id: &MessageId);

    /// Called between two handlers of a batch. If the first ended the transaction, the second's writes would commit
    /// without a claim. A store that cannot refuse such writes checks the transaction here.
    ///
    /// # Errors
    /// [`Fault::Aborted`] if the transaction has ended or failed.
    async fn between_handlers(&mut self) -> Result<(), StoreError>;

    /// Returns the connection for the handler, inside the transaction. A nested `begin` creates a savepoint.
    fn connection(&mut self) -> &mut Self::Connection;

    /// Creates a savepoint around one handler call. The consumer uses no savepoints; a dry run and the store conformance suite do.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    async fn savepoint(&mut self) -> Result<(), StoreError>;

    /// Releases the savepoint, keeping its changes.
    ///
    /// # Errors
    /// [`Fault::Aborted`] if the handler ignored an SQL error, so that the savepoint cannot be released.
    /// [`rollback_to`](Self::rollback_to) may still be called.
    async fn release(&mut self) -> Result<(), StoreError>;

    /// Rolls back to the savepoint. The transaction continues.
    ///
    /// # Errors
    /// [`StoreError`]: the whole transaction is lost.
    async fn rollback_to(&mut self) -> Result<(), StoreError>;

    /// Deletes this transaction's claims of unhandled messages, which a commit would turn into duplicates.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// Proves, as the last statement before COMMIT, that the transaction is intact.
    ///
    /// It must be the transaction that made the claims, must not have failed, and must hold exactly the rows of `ids`
    /// (sorted, distinct). Without this check, a message whose handler ignored an SQL error would be acknowledged and
    /// lost: PostgreSQL turns the COMMIT of a failed transaction into a ROLLBACK, and drivers report success.
    ///
    /// # Errors
    /// [`Fault::Aborted`] if the proof fails.
    async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError>;

    /// Commits the transaction.
    ///
    /// # Errors
    /// [`Fault::Conflict`] or [`Fault::Refused`] if the database reports that it did not commit. Otherwise [`Fault::Unknown`]: it may have committed.
    async fn commit(&mut self) -> Result<(), StoreError>;

    /// [`prove`](Self::prove) and [`commit`](Self::commit), in one round trip where the database allows it.
    ///
    /// # Errors
    /// Those of the two calls.
    async fn prove_and_commit(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError>;

    /// [`prove_and_commit`](Self::prove_and_commit) that may also begin the next transaction and claim one id, in the same round trip.
    ///
    /// A store that can do so calls `next` for its record, at most once. It returns `true` if it has claimed it. The caller then either
    /// calls [`begin_and_claim_records`](Self::begin_and_claim_records) for that record alone, which needs no round trip, or
    /// [`rollback`](Self::rollback).
    ///
    /// # Errors
    /// Those of `prove_and_commit`. The claim waits as briefly as in `begin_and_claim`, and its failure is not an error.
    async fn commit_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        next: &mut NextClaim<'_>,
    ) -> Result<bool, StoreError>;

    /// Rolls the transaction back.
    ///
    /// # Errors
    /// [`StoreError`]: discard the session. [`Fault::Aborted`] if a handler had already ended the transaction.
    async fn rollback(&mut self) -> Result<(), StoreError>;

    /// Whether the last [`rollback`](Self::rollback) found that the database had already rolled back because of a conflict. The
    /// handler's failure is then only a consequence, and spends no attempt.
    fn had_conflict(&self) -> bool;

    /// Returns, for each of `ids` (sorted, distinct), whether the inbox has its record. It is called outside a transaction.
    ///
    /// # Errors
    /// [`StoreError`]: discard the session.
    async fn has_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError>;

    /// Reads a message's counters outside a transaction, without waiting for a row lock.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn counters(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<Counters, StoreError>;

    /// Records one failure of a message, and returns its failures so far.
    ///
    /// # Errors
    /// [`StoreError`]: the failure may or may not have been recorded.
    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError>;

    /// Records one start of a redelivered message, for crash-loop detection. Returns its starts so far, or 0 without
    /// recording one if the message is already handled.
    ///
    /// # Errors
    /// [`StoreError`]: the start may or may not have been recorded.
    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError>;

    /// Records a first start for each of `ids` (sorted, distinct) that has none, in one commit. Returns `true` for those
    /// and leaves the others unchanged.
    ///
    /// # Errors
    /// [`StoreError`]: the starts may or may not have been recorded.
    async fn record_first_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError>;

    /// Resets the starts of messages, but not their failures, after attempts that ended without a crash.
    ///
    /// # Errors
    /// [`StoreError`]: some of the starts may not have been reset.
    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError>;

    /// Resets the failures and starts of messages, and deletes their last errors.
    ///
    /// # Errors
    /// [`StoreError`]: some of the counters may not have been reset.
    async fn forget_attempts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError>;

    /// Resets the counters of a message that was dead-lettered, and keeps its last error for operators.
    ///
    /// # Errors
    /// [`StoreError`]: the counters may or may not have been reset.
    async fn record_dead_letter(&mut self, consumer: &ConsumerName, id: &MessageId)
    -> Result<(), StoreError>;

    /// Returns the session's calls for [stored failures](crate::driver::failures).
    fn failures(&mut self) -> &mut dyn FailureSession;

    /// When the consumer should replace this session, so that the pool's maximum lifetime applies to it.
    fn expires_at(&self) -> Option<Instant>;

    /// Closes the connection instead of returning it to the pool. The server rolls back any open transaction.
    fn discard(self);
}
