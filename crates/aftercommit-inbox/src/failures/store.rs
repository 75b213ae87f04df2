//! The database interface of stored failures.

use std::time::Duration;

use aftercommit_core::{ConsumerName, Message, MessageId, StoreError};
use async_trait::async_trait;
use bytes::Bytes;

use super::blockage::Blockage;
use super::record::{KeyId, Record, Scope, State, Transition};
use super::trigger::{PendingReplay, Trigger, Unfinished};

/// A lane's calls; see [`Session::failures`](crate::store::Session::failures).
///
/// A message is acknowledged after `store` or `append`, so their commits must be as durable as a handler's. Repeating either adds no
/// row. After an error, discard the session.
///
/// # Cancel safety
/// Not cancel safe, see [`Session`](crate::store::Session).
#[async_trait]
pub trait FailureSession: Send {
    /// Stores a message, or updates the `row` that it was loaded from. A dead letter's attempt counters are reset in the same commit.
    ///
    /// # Errors
    /// [`StoreError`]: it may or may not have been stored.
    async fn store(
        &mut self,
        scope: &Scope,
        record: &Record,
        row: Option<i64>,
        transition: &Transition,
    ) -> Result<(), StoreError>;

    /// Returns those of `keys` whose new messages have to wait, and any others whose next messages `append` needs to see.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError>;

    /// Stores messages of one key behind its rows, except those that have an inbox record. Returns `false`, and stores nothing,
    /// if the key is not blocked.
    ///
    /// # Errors
    /// [`StoreError`]: all or none of them were stored.
    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError>;

    /// Deletes rows inside the transaction whose handlers have handled them, and returns those that it deleted. It leaves dead letters.
    ///
    /// # Errors
    /// [`Fault::Aborted`](aftercommit_core::Fault::Aborted), with nothing deleted, if a handler has ended the transaction.
    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError>;

    /// Whether a row exists, so that a dead letter is not reported after another instance has handled its message.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn contains(&mut self, row: i64) -> Result<bool, StoreError>;
}

/// The calls that distribute due rows among instances; see [`InboxStore::failure_store`](crate::InboxStore::failure_store). Each
/// takes its own connection.
///
/// Where a retry blocks its key, a dead letter with [`Trigger::Traffic`] must block it too, until it runs or an operator resolves it.
///
/// # Errors
/// Every method returns a [`StoreError`] if a statement fails. A change may then have committed, and can be repeated.
///
/// # Cancel safety
/// Each call is atomic. The leases of a cancelled call expire.
#[async_trait]
pub trait FailureStore: Send + Sync {
    /// Stores messages that have not failed, behind the rows of their keys and as durably as [`FailureSession::store`].
    ///
    /// # Errors
    /// [`StoreError`]: all or none of them were stored.
    async fn enqueue(&self, scope: &Scope, records: &[Record]) -> Result<(), StoreError>;

    /// Returns when there is work, without writing.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn pending(&self, scope: &Scope) -> Result<Pending, StoreError>;

    /// Makes the early events due whose predecessor has been applied. Returns whether there were any.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails.
    async fn wake_early(&self, scope: &Scope) -> Result<bool, StoreError>;

    /// Releases, renews and acquires leases of keys, and loads the due rows of the acquired ones.
    ///
    /// # Errors
    /// [`StoreError`]: it may or may not have committed, and can be repeated.
    async fn lease(&self, scope: &Scope, request: &LeaseRequest) -> Result<Leased, StoreError>;

    /// Ends the leases of instances whose process is known to have ended. Returns whether there were any. No lease lasts longer than
    /// `max_lease`.
    async fn release_abandoned(&self, scope: &Scope, max_lease: Duration) -> Result<bool, StoreError>;

    /// Counts a consumer's rows, of all its sources.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn totals(&self, consumer: &ConsumerName) -> Result<Totals, StoreError>;

    /// Counts the messages that wait behind failed ones. It reads each of them.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn blockage(&self, scope: &Scope) -> Result<Option<Blockage>, StoreError>;

    /// Returns any `limit` of the source's unfinished rows.
    async fn unfinished(&self, scope: &Scope, limit: usize) -> Result<Vec<Unfinished>, StoreError>;

    /// Returns any `limit` of the source's keys that have a row in [`State::Waiting`].
    async fn waiting_keys(&self, scope: &Scope, limit: usize) -> Result<Vec<KeyId>, StoreError>;

    /// Returns each distinct trigger of the source's rows.
    async fn triggers(&self, scope: &Scope) -> Result<Vec<Trigger>, StoreError>;

    /// Returns the first `limit` rows that have one of these triggers and at least the id `from`, in the order of their ids.
    async fn pending_replays(
        &self,
        scope: &Scope,
        triggers: &[Trigger],
        from: i64,
        limit: usize,
    ) -> Result<Vec<PendingReplay>, StoreError>;

    /// Makes those of the rows due whose stamp is unchanged and whose key has no owner. One without a route also has to be next in
    /// its key, after any earlier ones of these rows.
    ///
    /// Unless the request has no room, the same commit leases these rows, so that no instance without their route takes them.
    async fn replay(
        &self,
        scope: &Scope,
        rows: &[PendingReplay],
        request: &LeaseRequest,
    ) -> Result<Leased, StoreError>;

    /// Gives those of the dead letters whose trigger is unchanged their [other key and trigger](PendingReplay::toggled), and makes the
    /// keys that they leave due.
    async fn toggle_set_aside(&self, rows: &[PendingReplay]) -> Result<(), StoreError>;

    /// Removes the triggers of these dead letters, so that they wait for an operator.
    async fn remove_triggers(&self, rows: &[i64]) -> Result<(), StoreError>;

    /// Does the same for those of the rows that do not block their key, and whose key the scope's [rule](Scope::key_rule) changes. Their
    /// next message would not be recorded, so they also count as possibly overtaken from then on. Returns their ids.
    async fn keep_changed_keys(&self, scope: &Scope, rows: &[PendingReplay]) -> Result<Vec<i64>, StoreError>;
}

/// The result of [`FailureStore::pending`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pending {
    /// The time until a key is due or a lease expires.
    pub next_due: Option<Duration>,
    /// Whether there are early events.
    pub has_early: bool,
}

/// The arguments of [`FailureStore::lease`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseRequest {
    /// The instance's token.
    pub owner: String,
    /// How long a lease lasts.
    pub duration: Duration,
    /// The keys that the instance keeps.
    pub keep: Vec<KeyId>,
    /// Whether to renew their leases.
    pub renew: bool,
    /// The keys that it releases.
    pub release: Vec<KeyId>,
    /// Rows to delete first, because their messages have inbox records.
    pub handled: Vec<i64>,
    /// How much to load.
    pub limits: Limits,
    /// The partition of the last key that the instance acquired. The others have their turn first.
    pub last_partition: i64,
}

/// How much one [`FailureStore::lease`] loads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of keys.
    pub keys: usize,
    /// The maximum number of rows.
    pub rows: usize,
    /// The maximum number of rows of one key.
    pub rows_per_key: usize,
    /// No further row is loaded once the messages have this size.
    pub bytes: usize,
    /// Whether rows of different keys must keep their order too.
    pub is_serial: bool,
}

/// The result of [`FailureStore::lease`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Leased {
    /// The keys to keep that another instance has taken over.
    pub lost: Vec<KeyId>,
    /// The acquired keys, in the order of their turns.
    pub keys: Vec<LeasedKey>,
    /// Their rows, in the order of handling.
    pub rows: Vec<DueRow>,
}

/// A key whose lease was acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeasedKey {
    /// The key.
    pub id: KeyId,
    /// Whether its previous lease expired, so that one of its messages may have crashed a process.
    pub is_takeover: bool,
    /// See [`Record::partition`].
    pub partition: i64,
}

impl LeasedKey {
    /// Creates a leased key.
    #[must_use]
    pub const fn new(id: KeyId, is_takeover: bool) -> Self {
        Self { id, is_takeover, partition: 0 }
    }
}

/// A row that is to be handled.
#[derive(Debug)]
#[non_exhaustive]
pub struct DueRow {
    /// The row's id.
    pub id: i64,
    /// Its key.
    pub key_id: KeyId,
    /// The message.
    pub message: Message,
    /// See [`Record::ordering_key`]. With `None`, the message's own key applies.
    pub ordering_key: Option<Bytes>,
    /// See [`Record::message_id`].
    pub message_id: Option<MessageId>,
    /// Whether the row's envelope could not be decoded, so that the message has only its key and body.
    pub is_corrupt: bool,
    /// For an early event whose delay is over: its aggregate's last applied number when the delay began.
    pub expired_gap: Option<i64>,
    /// Whether it has [`Trigger::Repair`].
    pub awaits_repair: bool,
    /// Whether it runs again because another message has succeeded.
    pub(crate) follows_success: bool,
}

impl DueRow {
    /// Creates a row without the optional fields.
    #[must_use]
    pub const fn new(id: i64, key_id: KeyId, message: Message) -> Self {
        Self {
            id,
            key_id,
            message,
            ordering_key: None,
            message_id: None,
            is_corrupt: false,
            expired_gap: None,
            awaits_repair: false,
            follows_success: false,
        }
    }
}

/// The result of [`FailureStore::totals`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// The number of rows in each state that has any.
    pub rows: Vec<(State, u64)>,
    /// For how long the longest-waiting due key has been without an instance.
    pub overdue: Duration,
}
