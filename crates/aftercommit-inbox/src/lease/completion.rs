//! Turns the result of a lease handler into a transactional handler, so that both modes commit through the same code.

use std::sync::Arc;

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use futures_util::future::BoxFuture;

use super::group::Groups;
use super::heartbeat::{Held, Renewal};
use super::{Lease, LeaseHandler, LeaseKey, LeaseStore};
use crate::handler::call::{AnyHandler, store_failure};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

pub(crate) type AnyLeaseStore<S> =
    dyn LeaseStore<Connection = <S as InboxStore>::Connection, Session = <S as InboxStore>::Session>;

/// A store and a handler, for code that knows the store only as an [`InboxStore`].
pub(crate) struct Leasing<S: InboxStore> {
    pub(crate) store: Arc<AnyLeaseStore<S>>,
    pub(crate) groups: Groups,
    handler: Arc<dyn AnyLeaseHandler<S>>,
}

impl<S: LeaseStore> Leasing<S> {
    pub(crate) fn new(store: Arc<S>, handler: impl LeaseHandler<S>) -> Self {
        Self { store, groups: Groups::default(), handler: Arc::new(handler) }
    }
}

impl<S: InboxStore> Leasing<S> {
    pub(crate) fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.handler.decode(message)
    }

    /// Calls the lease handler, and returns the transactional handler that completes its lease.
    pub(crate) fn call(&self, held: &Held) -> BoxFuture<'static, Result<AnyHandler<S>, Failure>> {
        Arc::clone(&self.handler).call(Arc::clone(&self.store), held.lease.clone(), Arc::clone(&held.renewal))
    }
}

#[async_trait]
trait AnyLeaseHandler<S: InboxStore>: Send + Sync {
    fn decode(&self, message: &Message) -> Result<(), Failure>;

    async fn call(
        self: Arc<Self>,
        store: Arc<AnyLeaseStore<S>>,
        lease: Lease,
        renewal: Arc<Renewal>,
    ) -> Result<AnyHandler<S>, Failure>;
}

#[async_trait]
impl<S: InboxStore, H: LeaseHandler<S>> AnyLeaseHandler<S> for H {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        LeaseHandler::decode(self, message)
    }

    async fn call(
        self: Arc<Self>,
        store: Arc<AnyLeaseStore<S>>,
        lease: Lease,
        renewal: Arc<Renewal>,
    ) -> Result<AnyHandler<S>, Failure> {
        let output = self.handle(&lease).await?;
        Ok(AnyHandler::Single(Arc::new(Completion {
            store,
            handler: self,
            key: Arc::clone(&lease.key),
            renewal,
            output,
        })))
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
