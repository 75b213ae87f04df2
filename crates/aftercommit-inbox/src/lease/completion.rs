//! Turns the result of a lease handler into a transactional handler, so that both modes commit through the same code.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::handling::{Cause, Handling, detect_append};
use aftercommit_core::{ConsumerName, Failure, Message, MessageId, RouteSummary, erased_trait};
use async_trait::async_trait;

use super::group::{Acquisitions, Groups};
use super::heartbeat::{Held, HeldIds, Renewal};
use super::preparation::Preparation;
use super::{
    Acquisition, CalleeId, Lease, LeaseHandler, LeaseKey, LeaseStore, Lookup, LookupRequest, PastCall,
};
use crate::erase::{Erased, with_downcast};
use crate::handler::call::{AnyHandler, HandlerCall, store_failure};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;
use crate::store::erased::Call;

/// The store and the handler of lease mode, without their types.
pub(crate) struct Leasing {
    pub(crate) store: Arc<dyn AnyLeaseStore>,
    /// Whether the handler's callee writes the inbox record.
    pub(crate) is_verified: bool,
    pub(crate) groups: Acquisitions,
    pub(crate) held: HeldIds,
    pub(crate) handler: Arc<dyn AnyLeaseHandler>,
    pub(crate) ignore: AnyHandler,
}

impl Leasing {
    pub(crate) fn new<S: LeaseStore>(store: Arc<S>, handler: impl LeaseHandler<S>) -> Self {
        let handler = Arc::new(WithStore { store: Arc::clone(&store), handler });
        Self {
            store,
            is_verified: false,
            groups: Groups::default(),
            held: HeldIds::default(),
            handler,
            ignore: erase::<S>(Ignore),
        }
    }
}

fn erase<S: InboxStore>(handler: impl Handler<S>) -> AnyHandler {
    AnyHandler::Single(Box::new(Arc::new(handler) as Arc<dyn Handler<S>>))
}

erased_trait! {
    /// A [`LeaseStore`] without its types.
    trait AnyLeaseStore: Send + Sync;
    impl<S: LeaseStore> for S {
        fn acquire_leases<'a>(&'a self, session: &'a mut Erased, keys: &'a [&'a LeaseKey], duration: Duration)
            -> Call<'a, Vec<Acquisition>> {
            with_downcast(session, |session| LeaseStore::acquire_leases(self, session, keys, duration))
        }
        fn acquire_lease<'a>(&'a self, session: &'a mut Erased, key: &'a LeaseKey, duration: Duration)
            -> Call<'a, Acquisition> {
            with_downcast(session, |session| LeaseStore::acquire_lease(self, session, key, duration))
        }
        fn complete_leases<'a>(&'a self, db: &'a mut Erased, keys: &'a [&'a LeaseKey]) -> Call<'a, bool> {
            with_downcast(db, |db| LeaseStore::complete_leases(self, db, keys))
        }
        fn release_lease<'a>(&'a self, session: &'a mut Erased, key: &'a LeaseKey, after: Duration)
            -> Call<'a, bool> {
            with_downcast(session, |session| LeaseStore::release_lease(self, session, key, after))
        }
        fn look_up<'a>(&'a self, session: &'a mut Erased, request: &'a LookupRequest<'a>) -> Call<'a, Lookup> {
            with_downcast(session, |session| LeaseStore::look_up(self, session, request))
        }
        fn record_call<'a>(
            &'a self, session: &'a mut Erased, consumer: &'a ConsumerName, ids: &'a [&'a MessageId], call: &'a PastCall
        ) -> Call<'a, ()> {
            with_downcast(session, |session| LeaseStore::record_call(self, session, consumer, ids, call))
        }
    }
    forward to LeaseStore {
        fn renew_lease<'a>(self: &'a Self, key: &'a LeaseKey, duration: Duration) -> Call<'a, bool>;
    }
}

pub(super) struct WithStore<S, H> {
    pub(super) store: Arc<S>,
    pub(super) handler: H,
}

impl<S: LeaseStore, H: LeaseHandler<S>> WithStore<S, H> {
    async fn handle(&self, lease: &Lease) -> Result<H::Output, Failure> {
        let call = self.handler.handle(lease);
        let cause = Cause::lease(lease.consumer(), lease.message_id());
        let handling = Handling::new(&[lease.message()], false).caused_by(Some(cause));
        let (output, has_appended) = detect_append(handling.scope(call)).await;
        // The handler has appended in a transaction of its own, which has ended.
        if has_appended {
            self.store.wake_relays();
        }
        output
    }
}

erased_trait! {
    /// A [`LeaseHandler`] without its types. `call` returns the transactional handler that completes the lease, and that
    /// handler's result if it writes nothing of its own. A verified consumer has no completion, and uses `send` and `send_batch`.
    trait AnyLeaseHandler: Send + Sync;
    impl<S: LeaseStore, H: LeaseHandler<S>> for WithStore<S, H> {
        fn decode(&self, message: &Message) -> Result<(), Failure> { self.handler.decode(message) }
        fn ignores(&self, message: &Message) -> bool { self.handler.ignores(message) }
        fn circuit_breaker_ignores(&self, message: &Message) -> bool {
            self.handler.ignores(message) || self.handler.circuit_breaker_ignores(message)
        }
        fn routes(&self) -> Option<Vec<RouteSummary>> { self.handler.routes() }
        fn check_routes(&self) -> Result<(), aftercommit_core::ConfigError> { self.handler.check_routes() }
        fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
            self.handler.has_route(event_type, version)
        }
        fn callee(&self, message: &Message) -> Option<CalleeId> { self.handler.callee(message) }
        fn needs_preparation(&self, message: &Message) -> bool { self.handler.needs_preparation(message) }
        fn preparation(self: Arc<Self>, held: &Held) -> AnyHandler {
            let key = Arc::clone(&held.lease.key);
            erase(Preparation { leasing: self, key, renewal: Arc::clone(&held.renewal) })
        }
        fn send(self: Arc<Self>, lease: Lease) -> HandlerCall<'static, Option<Handled>> {
            Box::pin(async move {
                let output = self.handle(&lease).await?;
                Ok(self.handler.result_without_writes(&output, lease.message()))
            })
        }
        fn send_batch(self: Arc<Self>, leases: Vec<Lease>) -> HandlerCall<'static, Option<Handled>> {
            Box::pin(async move { self.handler.handle_batch(&leases).await.map(|()| Some(Handled::Applied)) })
        }
        fn call(self: Arc<Self>, held: &Held, is_prepared: bool) -> HandlerCall<'static, (AnyHandler, Option<Handled>)> {
            let lease = Lease { is_prepared, ..held.lease.clone() };
            let renewal = Arc::clone(&held.renewal);
            Box::pin(async move {
                let output = self.handle(&lease).await?;
                let result = self.handler.result_without_writes(&output, lease.message());
                Ok((erase(Completion { leasing: self, key: lease.key, renewal, output }), result))
            })
        }
    }
}

/// Records a message that the lease handler [ignores](LeaseHandler::ignores).
struct Ignore;

#[async_trait]
impl<S: InboxStore> Handler<S> for Ignore {
    async fn handle(&self, _: &mut S::Connection, _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }
}

struct Completion<S: InboxStore, H: LeaseHandler<S>> {
    leasing: Arc<WithStore<S, H>>,
    key: Arc<LeaseKey>,
    renewal: Arc<Renewal>,
    output: H::Output,
}

#[async_trait]
impl<S: LeaseStore, H: LeaseHandler<S>> Handler<S> for Completion<S, H> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        // A stale holder fails here. The lane then finds that it cannot release the lease either, and spends no attempt.
        self.leasing.store.complete_lease(db, &self.key).await.map_err(store_failure)??;
        let _row_lock = self.renewal.row_lock.lock().await;
        self.leasing.handler.complete(db, &self.output, message).await
    }
}
