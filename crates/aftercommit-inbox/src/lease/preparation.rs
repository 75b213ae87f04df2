//! Turns a lease handler's preparation into a transactional handler, so that it commits through the same code as any other.
//!
//! Its transaction claims the message like a completion. It keeps that claim only if it skips the call.

use std::sync::Arc;

use aftercommit_core::driver::handling::{Cause, Handling};
use aftercommit_core::{Failure, Message};
use async_trait::async_trait;

use super::completion::WithStore;
use super::heartbeat::Renewal;
use super::{LeaseHandler, LeaseKey, LeaseStore};
use crate::handler::call::store_failure;
use crate::handler::{Handled, Handler};

/// What follows the transaction [before](crate::LeaseRouter::before) a lease handler's call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The transaction commits, and the call follows.
    Call,
    /// The transaction commits with the inbox record, and there is no call. The message counts as [rejected](Handled::Rejected).
    Skip,
}

/// The result of a [`Preparation`] whose transaction must commit without the inbox record.
pub(crate) const CALL_FOLLOWS: Handled = Handled::Duplicate;

pub(super) struct Preparation<S, H> {
    pub(super) leasing: Arc<WithStore<S, H>>,
    pub(super) key: Arc<LeaseKey>,
    pub(super) renewal: Arc<Renewal>,
}

#[async_trait]
impl<S: LeaseStore, H: LeaseHandler<S>> Handler<S> for Preparation<S, H> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let WithStore { store, handler } = &*self.leasing;
        let is_first = store.mark_prepared(db, &self.key).await.map_err(store_failure)??;
        if !is_first {
            return Ok(CALL_FOLLOWS);
        }
        let _row_lock = self.renewal.row_lock.lock().await;
        let cause = Cause::preparation(&self.key.consumer, &self.key.id);
        let handling = Handling::new(&[message], false).caused_by(Some(cause));
        match handling.scope(handler.prepare(db, message)).await? {
            Decision::Call => Ok(CALL_FOLLOWS),
            Decision::Skip => {
                store.complete_lease(db, &self.key).await.map_err(store_failure)??;
                Ok(Handled::Rejected)
            }
        }
    }
}
