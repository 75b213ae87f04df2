//! The database interface of lease mode.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::driver::facts::process_name;
use aftercommit_core::{ConsumerName, Fault, MessageId};
use async_trait::async_trait;

use crate::environment;
use crate::store::{InboxRecord, InboxStore, StoreError};

/// Ends the token of a lease whose call has succeeded without an inbox record. Databases store it, so it must not change.
pub const UNVERIFIED: &str = ":unverified";

/// A database that leases messages, and whose inbox records [another program](crate::Consumer::verified) may write.
///
/// # What every implementation guarantees
/// - **One holder.** A lease is granted only if the message has no inbox record and no live lease, even while another
///   transaction is completing it.
/// - **Fencing.** Only the token of the latest grant renews, releases or completes. It does so after the expiry too, until the
///   next grant.
/// - **No grant after an [unverified](UNVERIFIED) call**, until the message's dead letter is replayed.
/// - **Durable grants.** The attempt count survives a crash of the database.
/// - **The database's clock** decides when a lease expires.
#[async_trait]
pub trait LeaseStore: InboxStore {
    /// Tries to lease distinct messages, in one commit. Returns a result for each, in their order.
    ///
    /// # Errors
    /// [`StoreError`]: the leases may have been granted. Repeating the call with the same keys finds out.
    /// [`ClaimHeld`](crate::store::ClaimHeld), after a brief wait, if a completion has locked one of them. None is then granted.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::store::Session).
    async fn acquire_leases(
        &self,
        session: &mut Self::Session,
        keys: &[&LeaseKey],
        duration: Duration,
    ) -> Result<Vec<Acquisition>, StoreError>;

    /// [`acquire_leases`](Self::acquire_leases) for one message.
    ///
    /// # Errors
    /// As [`acquire_leases`](Self::acquire_leases).
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::store::Session).
    async fn acquire_lease(
        &self,
        session: &mut Self::Session,
        key: &LeaseKey,
        duration: Duration,
    ) -> Result<Acquisition, StoreError> {
        let result = self.acquire_leases(session, &[key], duration).await?.pop();
        result
            .ok_or_else(|| StoreError::new(Fault::Schema, "acquiring a lease: the store returned no result"))
    }

    /// Makes the lease last for `duration` from now. Returns `false` if the token no longer holds it.
    ///
    /// It takes its own connection, so that a heartbeat does not queue behind slow completions.
    ///
    /// # Errors
    /// [`StoreError`]: the lease may or may not have been renewed.
    ///
    /// # Cancel safety
    /// The update is atomic.
    async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError>;

    /// Releases the lease, and allows the next attempt `after` this time. Returns `false` if the token no longer held
    /// it.
    ///
    /// # Errors
    /// [`StoreError`]: the lease may or may not have been released.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::store::Session).
    async fn release_lease(
        &self,
        session: &mut Self::Session,
        key: &LeaseKey,
        after: Duration,
    ) -> Result<bool, StoreError>;

    /// Marks the message as [prepared](crate::LeaseHandler::prepare), inside a transaction that has claimed it, and returns whether it
    /// was not yet. The mark outlasts the lease. No instance can take over until the transaction ends.
    ///
    /// # Errors
    /// As [`complete_lease`](Self::complete_lease).
    ///
    /// # Cancel safety
    /// As [`complete_lease`](Self::complete_lease).
    async fn mark_prepared(
        &self,
        db: &mut Self::Connection,
        key: &LeaseKey,
    ) -> Result<Result<bool, NotHeld>, StoreError>;

    /// Clears the lease inside the transaction that has claimed the message. No instance can take over until that ends.
    ///
    /// # Errors
    /// [`StoreError`], or [`NotHeld`] inside: the transaction must not be committed.
    ///
    /// # Cancel safety
    /// As any statement of the driver: roll the transaction back.
    async fn complete_lease(
        &self,
        db: &mut Self::Connection,
        key: &LeaseKey,
    ) -> Result<Result<(), NotHeld>, StoreError>;

    /// [`complete_lease`](Self::complete_lease) for distinct messages of one consumer.
    ///
    /// # Errors
    /// [`StoreError`], or `false` if any token does not hold its lease: the transaction must not be committed.
    ///
    /// # Cancel safety
    /// As [`complete_lease`](Self::complete_lease).
    async fn complete_leases(
        &self,
        db: &mut Self::Connection,
        keys: &[&LeaseKey],
    ) -> Result<bool, StoreError>;

    /// Reads what the database has about some messages, in one transaction. It does not wait for an open transaction's claim.
    ///
    /// # Errors
    /// [`StoreError`]: discard the session.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::store::Session).
    async fn look_up(
        &self,
        session: &mut Self::Session,
        request: &LookupRequest<'_>,
    ) -> Result<Lookup, StoreError>;

    /// Durably records a call that has left these messages (sorted, distinct) without inbox records. One that has no lease gets a
    /// released one, which counts as its first attempt.
    ///
    /// # Errors
    /// [`StoreError`]: it may or may not have been recorded, and can be repeated.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::store::Session).
    async fn record_call(
        &self,
        session: &mut Self::Session,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        call: &PastCall,
    ) -> Result<(), StoreError>;
}

/// The arguments of [`LeaseStore::look_up`].
#[derive(Clone, Debug)]
pub struct LookupRequest<'a> {
    /// The consumer.
    pub consumer: &'a ConsumerName,
    /// The messages. There may be none.
    pub ids: Vec<&'a MessageId>,
    /// Whether the transaction also commits a durable write, because the other program may commit asynchronously. Logs are written in
    /// order, so every record that was visible is then durable too.
    pub is_durable: bool,
    /// A durable lookup clears those of these leases whose message has a record, and which their tokens still hold.
    pub leases: Vec<&'a LeaseKey>,
}

/// The result of [`LeaseStore::look_up`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Lookup {
    /// The inbox records of the messages that have one.
    pub records: HashMap<MessageId, InboxRecord>,
    /// The leases of the messages that have one.
    pub leases: HashMap<MessageId, LeaseState>,
    /// A text that changes when the database restarts or fails over.
    pub server_run: String,
}

/// What a [`Lookup`] knows of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// It is held, or the wait after its call is not over.
    Live,
    /// It has expired or was released.
    Ended,
}

/// The argument of [`LeaseStore::record_call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastCall {
    /// No lease is granted for this long.
    pub wait: Duration,
    /// A token that ends with [`UNVERIFIED`], which replaces that of any holder. Without one, a held lease stays as it is.
    pub unverified_token: Option<String>,
}

/// A message and the fencing token of one attempt at it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseKey {
    /// The consumer.
    pub consumer: ConsumerName,
    /// The message.
    pub id: MessageId,
    /// `HOSTNAME:pid:uuid`, so that an operator can find the holder. The first part is left out if the variable is not set.
    pub token: String,
}

impl LeaseKey {
    /// Creates a key with a new token.
    #[must_use]
    pub fn new(consumer: ConsumerName, id: MessageId) -> Self {
        Self { consumer, id, token: new_token() }
    }
}

/// Returns a unique token that names this process.
pub(crate) fn new_token() -> String {
    format!("{}:{}", process_name(), environment::new_uuid().simple())
}

/// The result of [`LeaseStore::acquire_lease`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acquisition {
    /// The token holds the lease.
    Granted {
        /// How many grants the message has had, this one included.
        attempt: u32,
        /// The token whose lease expired without being released.
        taken_from: Option<String>,
        /// Whether the first attempt was before schema 4, so that its idempotency key was the message id alone.
        has_bare_key: bool,
    },
    /// Another attempt's lease is live.
    InFlight {
        /// Until it expires, unless it is renewed.
        remaining: Duration,
    },
    /// The message has an inbox record.
    Done,
    /// An earlier call has succeeded without a record, and the time for a late one is over.
    Unverified,
}

/// A completion was refused because its token does not hold the lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotHeld {
    /// Another token holds it.
    #[error("the lease was taken over by {0}")]
    HeldBy(String),
    /// The message has no holder.
    #[error("the message has no lease")]
    NoLease,
}
