//! The calls that a running consumer makes to a store of any type; see [`erase`](crate::erase).

use std::any::{Any, TypeId};
use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

use aftercommit_core::{BoxFuture, ConsumerName, Fault, MessageId, StoreError, erased_trait};
use futures_util::TryFutureExt as _;
use time::OffsetDateTime;

use super::{Counters, Failures, InboxRecord, InboxStore, NextClaim, Session, SharedState};
use crate::control::ConsumerControl;
use crate::dead_letters::stored::FailureAdmin;
use crate::erase::Erased;
use crate::failures::{FailureSession, FailureStore};
use crate::retention::RetentionStore;

pub(crate) type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;
type Name<'a> = &'a ConsumerName;
type Ids<'a> = &'a [&'a MessageId];

erased_trait! {
    /// An [`InboxStore`] without its types.
    trait AnyStore: RetentionStore + Send;
    impl<S: InboxStore> for S {
        fn session_type(&self) -> TypeId { TypeId::of::<S::Session>() }
        fn open(&self) -> Call<'_, Box<dyn AnySession>> {
            Box::pin(InboxStore::open(self).map_ok(|session| Box::new(session) as _))
        }
    }
    forward to InboxStore {
        fn max_sessions(self: &Self) -> usize;
        fn shared_state(self: &Self) -> SharedState;
        fn wake_relays(self: &Self);
        fn check(self: &Self) -> Call<'_, ()>;
        fn classify(self: &Self, error: &(dyn Error + 'static)) -> Option<Fault>;
        fn failure_store(self: &Self) -> Arc<dyn FailureStore>;
        fn failure_admin(self: &Self) -> Arc<dyn FailureAdmin>;
        fn consumer_control(self: &Self) -> Arc<dyn ConsumerControl>;
        fn is_empty_for<'a>(self: &'a Self, consumer: Name<'a>) -> Call<'a, bool>;
        fn pruned_through<'a>(self: &'a Self, consumer: Name<'a>) -> Call<'a, Option<OffsetDateTime>>;
    }
}

erased_trait! {
    /// A [`Session`] without its types.
    trait AnySession: Any + Send;
    impl<S: Session> for S {
        fn discard(self: Box<Self>) { Session::discard(*self) }
    }
    forward to Session {
        fn begin_and_claim_records<'a>(self: &'a mut Self, consumer: Name<'a>, records: &'a [InboxRecord])
            -> Call<'a, Vec<bool>>;
        fn read_records<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, Vec<InboxRecord>>;
        fn before_handler(self: &mut Self, id: &MessageId);
        fn between_handlers(self: &mut Self) -> Call<'_, ()>;
        fn connection(self: &mut Self) -> &mut Erased;
        fn unclaim<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, ()>;
        fn prove_and_commit<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, ()>;
        fn commit_and_claim<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>, next: &'a mut NextClaim<'_>)
            -> Call<'a, bool>;
        fn rollback(self: &mut Self) -> Call<'_, ()>;
        fn had_conflict(self: &Self) -> bool;
        fn has_records<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, Vec<bool>>;
        fn counters<'a>(self: &'a mut Self, consumer: Name<'a>, id: &'a MessageId) -> Call<'a, Counters>;
        fn record_failure<'a>(self: &'a mut Self, consumer: Name<'a>, id: &'a MessageId, error: &'a str)
            -> Call<'a, Failures>;
        fn record_start<'a>(self: &'a mut Self, consumer: Name<'a>, id: &'a MessageId) -> Call<'a, u32>;
        fn record_first_starts<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, Vec<bool>>;
        fn forget_starts_of<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, ()>;
        fn forget_attempts_of<'a>(self: &'a mut Self, consumer: Name<'a>, ids: Ids<'a>) -> Call<'a, ()>;
        fn record_dead_letter<'a>(self: &'a mut Self, consumer: Name<'a>, id: &'a MessageId) -> Call<'a, ()>;
        fn failures(self: &mut Self) -> &mut dyn FailureSession;
        fn expires_at(self: &Self) -> Option<Instant>;
    }
}
