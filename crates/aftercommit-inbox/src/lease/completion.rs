//! Turns the result of a lease handler into a transactional handler, so that both modes commit through the same code.

use std::sync::Arc;

use aftercommit_core::handling::Handling;
use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use futures_util::future::BoxFuture;

use super::group::Groups;
use super::heartbeat::{Held, HeldIds, Renewal};
use super::{LeaseHandler, LeaseKey, LeaseStore};
use crate::handler::call::{AnyHandler, store_failure};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

pub(crate) type AnyLeaseStore<S> =
    dyn LeaseStore<Connection = <S as InboxStore>::Connection, Session = <S as InboxStore>::Session>;

/// A store and a handler, for code that knows the store only as an [`InboxStore`].
pub(crate) struct Leasing<S: InboxStore> {
    pub(crate) store: Arc<AnyLeaseStore<S>>,
    pub(crate) groups: Groups,
    pub(crate) held: HeldIds,
    pub(crate) handler: Arc<dyn AnyLeaseHandler<S>>,
}

impl<S: LeaseStore> Leasing<S> {
    pub(crate) fn new(store: Arc<S>, handler: impl LeaseHandler<S>) -> Self {
        Self { store, groups: Groups::default(), held: HeldIds::default(), handler: Arc::new(handler) }
    }
}

type Call<S> = BoxFuture<'static, Result<AnyHandler<S>, Failure>>;

pub(crate) trait AnyLeaseHandler<S: InboxStore>: Send + Sync {
    fn decode(&self, message: &Message) -> Result<(), Failure>;

    fn ignores(&self, message: &Message) -> bool;

    fn circuit_breaker_ignores(&self, message: &Message) -> bool;

    fn routes(&self) -> Option<Vec<String>>;

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool;

    /// Calls the lease handler, and returns the transactional handler that completes its lease.
    fn call(self: Arc<Self>, store: Arc<AnyLeaseStore<S>>, held: &Held) -> Call<S>;
}

impl<S: InboxStore, H: LeaseHandler<S>> AnyLeaseHandler<S> for H {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        LeaseHandler::decode(self, message)
    }

    fn ignores(&self, message: &Message) -> bool {
        LeaseHandler::ignores(self, message)
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        LeaseHandler::ignores(self, message) || LeaseHandler::circuit_breaker_ignores(self, message)
    }

    fn routes(&self) -> Option<Vec<String>> {
        LeaseHandler::routes(self)
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        LeaseHandler::has_route(self, event_type, version)
    }

    fn call(self: Arc<Self>, store: Arc<AnyLeaseStore<S>>, held: &Held) -> Call<S> {
        let lease = held.lease.clone();
        let renewal = Arc::clone(&held.renewal);
        Box::pin(async move {
            let output = Handling::new(&[lease.message()], false).scope(self.handle(&lease)).await?;
            let completion = Completion { store, handler: self, key: lease.key, renewal, output };
            Ok(AnyHandler::Single(Arc::new(completion)))
        })
    }
}

/// Records a message that the lease handler [ignores](LeaseHandler::ignores).
pub(crate) struct Ignore;

#[async_trait]
impl<S: InboxStore> Handler<S> for Ignore {
    async fn handle(&self, _: &mut S::Connection, _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }
}

struct Completion<S: InboxStore, H: LeaseHandler<S>> {
    store: Arc<AnyLeaseStore<S>>,
    handler: Arc<H>,
    key: Arc<LeaseKey>,
    renewal: Arc<Renewal>,
    output: H::Output,
}

#[async_trait]
impl<S: InboxStore, H: LeaseHandler<S>> Handler<S> for Completion<S, H> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        // A stale holder fails here. The lane then finds that it cannot release the lease either, and spends no attempt.
        self.store.complete_lease(db, &self.key).await.map_err(store_failure)??;
        let _row_lock = self.renewal.row_lock.lock().await;
        self.handler.complete(db, &self.output, message).await
    }
}
