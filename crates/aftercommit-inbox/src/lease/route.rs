//! The handler of one route of a [`LeaseRouter`](super::LeaseRouter).

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;

use super::router::RouteOutput;
use super::{CalleeId, Decision, Lease, LeaseHandler};
use crate::function::result::Returned;
use crate::function::{Call, Commit, Prepare};
use crate::handler::Handled;
use crate::store::InboxStore;

const UNPREPARED: &str = "the transaction of LeaseRouter::before has not run, so the call must not; a verified consumer has no such \
    transaction, and a handler that wraps the router must forward needs_preparation and prepare";

pub(super) struct LeaseRoute<S: InboxStore> {
    pub(super) handler: Box<dyn LeaseHandler<S, Output = RouteOutput>>,
    before: Option<Box<dyn Prepare<S>>>,
}

impl<S: InboxStore> LeaseRoute<S> {
    pub(super) fn new(handler: impl LeaseHandler<S>) -> Self {
        Self { handler: Box::new(Erased(handler)), before: None }
    }

    pub(super) fn with_commit<O: Send + Sync + 'static>(
        call: Box<dyn Call<Returned<O>>>,
        commit: Box<dyn Commit<S, O>>,
    ) -> Self {
        Self::new(Functions { call, commit, output: |Returned(output)| output })
    }

    pub(super) fn without_commit(call: Box<dyn Call<Handled>>) -> Self {
        Self::new(Functions { call, commit: Box::new(NoWrites), output: std::convert::identity })
    }

    pub(super) fn preceded_by(self, before: Box<dyn Prepare<S>>) -> Self {
        Self { before: Some(before), ..self }
    }

    pub(super) fn needs_preparation(&self, message: &Message) -> bool {
        self.before.is_some() || self.handler.needs_preparation(message)
    }

    pub(super) async fn prepare(
        &self,
        db: &mut S::Connection,
        message: &Message,
    ) -> Result<Decision, Failure> {
        match &self.before {
            Some(before) => before.prepare(db, message).await,
            None => self.handler.prepare(db, message).await,
        }
    }

    pub(super) async fn call(&self, lease: &Lease) -> Result<RouteOutput, Failure> {
        if !lease.is_prepared && self.needs_preparation(lease.message()) {
            return Err(Failure::infrastructure(UNPREPARED));
        }
        self.handler.handle(lease).await
    }
}

/// Hides the type of a handler's output, which differs between routes.
struct Erased<H>(H);

#[async_trait]
impl<S: InboxStore, H: LeaseHandler<S>> LeaseHandler<S> for Erased<H> {
    type Output = RouteOutput;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.0.decode(message)
    }

    fn ignores(&self, message: &Message) -> bool {
        self.0.ignores(message)
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        self.0.circuit_breaker_ignores(message)
    }

    fn callee(&self, message: &Message) -> Option<CalleeId> {
        self.0.callee(message)
    }

    fn needs_preparation(&self, message: &Message) -> bool {
        self.0.needs_preparation(message)
    }

    async fn prepare(&self, db: &mut S::Connection, message: &Message) -> Result<Decision, Failure> {
        self.0.prepare(db, message).await
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        self.0.handle_batch(leases).await
    }

    async fn handle(&self, lease: &Lease) -> Result<RouteOutput, Failure> {
        Ok(RouteOutput(Box::new(self.0.handle(lease).await?)))
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &RouteOutput,
        message: &Message,
    ) -> Result<Handled, Failure> {
        let other_route =
            || Failure::invariant("the output is of another route; complete the message that was leased");
        self.0.complete(db, output.0.downcast_ref().ok_or_else(other_route)?, message).await
    }

    fn result_without_writes(&self, output: &RouteOutput, message: &Message) -> Option<Handled> {
        self.0.result_without_writes(output.0.downcast_ref()?, message)
    }
}

/// The two functions of a typed route.
struct Functions<S: InboxStore, R, O> {
    call: Box<dyn Call<R>>,
    output: fn(R) -> O,
    commit: Box<dyn Commit<S, O>>,
}

#[async_trait]
impl<S: InboxStore, R: 'static, O: Send + Sync + 'static> LeaseHandler<S> for Functions<S, R, O> {
    type Output = O;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.call.decode(message)
    }

    async fn handle(&self, lease: &Lease) -> Result<O, Failure> {
        self.call.call(lease).await.map(self.output)
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &O,
        message: &Message,
    ) -> Result<Handled, Failure> {
        self.commit.commit(db, output, message).await
    }

    fn result_without_writes(&self, output: &O, _: &Message) -> Option<Handled> {
        self.commit.result_without_writes(output)
    }
}

struct NoWrites;

#[async_trait]
impl<S: InboxStore> Commit<S, Handled> for NoWrites {
    async fn commit(
        &self,
        _: &mut S::Connection,
        handled: &Handled,
        _: &Message,
    ) -> Result<Handled, Failure> {
        Ok(*handled)
    }

    fn result_without_writes(&self, handled: &Handled) -> Option<Handled> {
        Some(*handled)
    }
}
