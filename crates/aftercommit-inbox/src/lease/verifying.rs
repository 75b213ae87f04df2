//! The database interface of [verified](crate::Consumer::verified) consumers, and the errors that tell a consumer how a call ended.

use std::time::Duration;

use aftercommit_core::erased_trait;
use async_trait::async_trait;

use super::{LeaseKey, LeaseStore};
use crate::erase::{Erased, with_downcast};
use crate::store::StoreError;
use crate::store::erased::Call;

/// How long an inbox record may follow its successful call.
pub const RECORD_WAIT: Duration = Duration::from_secs(10);

/// A database whose inbox records another program may write; see [`Consumer::verified`](crate::Consumer::verified).
#[async_trait]
pub trait VerifyingStore: LeaseStore {
    /// Checks the privileges with which a consumer [pauses](crate::control::ConsumerControl::pause) itself.
    ///
    /// # Errors
    /// [`Fault::Schema`](crate::Fault::Schema), naming the migration or the grant that is missing.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    async fn check_verifying(&self) -> Result<(), StoreError>;

    /// Returns, for each key of one consumer, whether its message has an inbox record. It does not wait for an open transaction's claim.
    ///
    /// If it finds any, it clears those of their leases that the tokens still hold, and [syncs](Self::sync_records) the records.
    ///
    /// # Errors
    /// [`StoreError`]: discard the session.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::Session).
    async fn verify_records(
        &self,
        session: &mut Self::Session,
        keys: &[&LeaseKey],
    ) -> Result<Vec<bool>, StoreError>;

    /// Commits a durable write, because the other program may commit asynchronously. Logs are written in order, so every record that was
    /// visible before the call is then durable too.
    ///
    /// # Errors
    /// [`StoreError`]: the records may not be durable. Discard the session.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::Session).
    async fn sync_records(&self, session: &mut Self::Session) -> Result<(), StoreError>;

    /// If the key holds its lease, atomically passes that to `token` for `duration`. It is no further attempt.
    ///
    /// # Errors
    /// [`StoreError`]: either token may hold the lease.
    ///
    /// # Cancel safety
    /// Not cancel safe, see [`Session`](crate::Session).
    async fn replace_token(
        &self,
        session: &mut Self::Session,
        key: &LeaseKey,
        token: &str,
        duration: Duration,
    ) -> Result<(), StoreError>;
}

erased_trait! {
    /// A [`VerifyingStore`] without its types.
    trait AnyVerifyingStore: Send + Sync;
    impl<S: VerifyingStore> for S {
        fn verify_records<'a>(&'a self, session: &'a mut Erased, keys: &'a [&'a LeaseKey]) -> Call<'a, Vec<bool>> {
            with_downcast(session, |session| VerifyingStore::verify_records(self, session, keys))
        }
        fn sync_records<'a>(&'a self, session: &'a mut Erased) -> Call<'a, ()> {
            with_downcast(session, |session| VerifyingStore::sync_records(self, session))
        }
        fn replace_token<'a>(&'a self, session: &'a mut Erased, key: &'a LeaseKey, token: &'a str, duration: Duration)
            -> Call<'a, ()> {
            with_downcast(session, |session| VerifyingStore::replace_token(self, session, key, token, duration))
        }
    }
    forward to VerifyingStore {
        fn check_verifying(self: &Self) -> Call<'_, ()>;
    }
}

/// The [source](aftercommit_core::Failure::with_source) of a transient failure whose call may have succeeded, as after a timeout.
///
/// A [verified](crate::Consumer::verified) consumer then accepts the message's inbox record as proof that it has.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the request may still take effect")]
#[non_exhaustive]
pub struct NoResponse;

/// The [source](aftercommit_core::Failure::with_source) of a transient failure that asks for fewer calls, as HTTP's status 429 does.
///
/// The message runs again after its [delay](aftercommit_core::Failure::retry_after), or else within 5 s. It spends no attempt, and is
/// no failure for the circuit breaker. In lease mode, its lane also takes no other message for a second.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the call was throttled")]
#[non_exhaustive]
pub struct Throttled;
