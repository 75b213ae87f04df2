//! A session of any inbox store.

use std::any::Any;
use std::time::Instant;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::failures::FailureSession;
use aftercommit_inbox::driver::store::{Counters, InboxRecord, NextClaim};
use aftercommit_inbox::driver::{Failures, Session};
use async_trait::async_trait;

/// A session of an [`AnyStore`](super::AnyStore). It is also the handler's connection, whose type must be sized.
pub struct AnySession(Box<dyn DynSession>);

impl AnySession {
    pub(super) fn new(session: impl Session + 'static) -> Self {
        Self(Box::new(Adapter(session)))
    }

    pub(super) fn typed_session<T: Any>(&mut self) -> &mut T {
        self.0.session().downcast_mut().expect("the session belongs to another type of store")
    }

    pub(super) fn typed_connection<T: Any>(&mut self) -> &mut T {
        self.0.connection().downcast_mut().expect("the connection belongs to another type of store")
    }
}

struct Adapter<T>(T);

/// Defines `DynSession`, the form of [`Session`] for trait objects, and forwards these async methods through it.
macro_rules! session {
    ($($name:ident($($arg:ident: $type:ty),*) -> $output:ty;)*) => {
        #[async_trait]
        trait DynSession: Send {
            fn session(&mut self) -> &mut dyn Any;
            fn connection(&mut self) -> &mut dyn Any;
            fn before_handler(&mut self, id: &MessageId);
            fn had_conflict(&self) -> bool;
            fn failures(&mut self) -> &mut dyn FailureSession;
            fn expires_at(&self) -> Option<Instant>;
            fn discard(self: Box<Self>);
            $(async fn $name(&mut self, $($arg: $type),*) -> Result<$output, StoreError>;)*
        }

        #[async_trait]
        impl<T: Session + 'static> DynSession for Adapter<T> {
            fn session(&mut self) -> &mut dyn Any { &mut self.0 }
            fn connection(&mut self) -> &mut dyn Any { self.0.connection() }
            fn before_handler(&mut self, id: &MessageId) { self.0.before_handler(id) }
            fn had_conflict(&self) -> bool { self.0.had_conflict() }
            fn failures(&mut self) -> &mut dyn FailureSession { self.0.failures() }
            fn expires_at(&self) -> Option<Instant> { self.0.expires_at() }
            fn discard(self: Box<Self>) { self.0.discard() }
            $(async fn $name(&mut self, $($arg: $type),*) -> Result<$output, StoreError> {
                self.0.$name($($arg),*).await
            })*
        }

        #[async_trait]
        impl Session for AnySession {
            type Connection = Self;

            fn connection(&mut self) -> &mut Self {
                // This call invalidates a session's proof, even if the connection is not used.
                self.0.connection();
                self
            }
            fn before_handler(&mut self, id: &MessageId) { self.0.before_handler(id) }
            fn had_conflict(&self) -> bool { self.0.had_conflict() }
            fn failures(&mut self) -> &mut dyn FailureSession { self.0.failures() }
            fn expires_at(&self) -> Option<Instant> { self.0.expires_at() }
            fn discard(self) { self.0.discard() }
            $(async fn $name(&mut self, $($arg: $type),*) -> Result<$output, StoreError> {
                self.0.$name($($arg),*).await
            })*
        }
    };
}

session! {
    begin() -> ();
    claim(consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<bool>;
    begin_and_claim_records(consumer: &ConsumerName, records: &[InboxRecord]) -> Vec<bool>;
    read_records(consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<InboxRecord>;
    between_handlers() -> ();
    savepoint() -> ();
    release() -> ();
    rollback_to() -> ();
    unclaim(consumer: &ConsumerName, ids: &[&MessageId]) -> ();
    prove(consumer: &ConsumerName, ids: &[&MessageId]) -> ();
    commit() -> ();
    prove_and_commit(consumer: &ConsumerName, ids: &[&MessageId]) -> ();
    commit_and_claim(consumer: &ConsumerName, ids: &[&MessageId], next: &mut NextClaim<'_>) -> bool;
    rollback() -> ();
    has_records(consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<bool>;
    counters(consumer: &ConsumerName, id: &MessageId) -> Counters;
    record_failure(consumer: &ConsumerName, id: &MessageId, error: &str) -> Failures;
    record_start(consumer: &ConsumerName, id: &MessageId) -> u32;
    record_first_starts(consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<bool>;
    forget_starts_of(consumer: &ConsumerName, ids: &[&MessageId]) -> ();
    forget_attempts_of(consumer: &ConsumerName, ids: &[&MessageId]) -> ();
    record_dead_letter(consumer: &ConsumerName, id: &MessageId) -> ();
}
