//! A producer's connection, for the outbox suite.

use aftercommit_conformance::driver::outbox::Writer;
use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxStore;
use async_trait::async_trait;
use sqlx::{Database, Transaction};

pub(super) struct Open<D: Database>(pub(super) Transaction<'static, D>);

#[async_trait]
impl<D: Database, S: OutboxStore<Connection = D::Connection>> Writer<S> for Open<D> {
    fn connection(&mut self) -> &mut D::Connection {
        &mut self.0
    }

    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError> {
        super::end(self.0, commit).await
    }
}

/// A connection outside a transaction.
pub(super) struct Plain<C>(pub(super) C);

#[async_trait]
impl<C: Send, S: OutboxStore<Connection = C>> Writer<S> for Plain<C> {
    fn connection(&mut self) -> &mut C {
        &mut self.0
    }

    async fn end(self: Box<Self>, _commit: bool) -> Result<(), BoxError> {
        Ok(())
    }
}
