//! The router of lease mode.

use std::any::Any;
use std::error::Error;

use aftercommit_core::{ConfigError, EventType, Failure, FailureClass, Message, RouteSummary};
use async_trait::async_trait;

use super::{CalleeId, Lease, LeaseHandler};
use crate::function::{Call, Commit, CommitFn, LeaseEventFn, NoState};
use crate::handler::Handled;
use crate::handler::routes::{Match, Route, Routes, Target};
use crate::store::InboxStore;

type AnyRoute<S> = Box<dyn LeaseHandler<S, Output = RouteOutput>>;

/// A lease handler that routes messages by event type and schema version, with the rules of [`Router`](crate::Router).
///
/// An ignored message takes no lease, and is no success for the circuit breaker. `X` is the [state](Self::with_state) that is still missing.
///
/// ```
/// # use aftercommit_inbox::{Consumer, Lease, LeaseRouter};
/// # use aftercommit_inbox::driver::LeaseStore;
/// # struct PgConnection;
/// # #[derive(Clone)] struct Provider;
/// # impl Provider { async fn charge(&self, cents: i64, key: &str) -> std::io::Result<u64> { Ok(1) } }
/// # #[derive(serde::Deserialize)] struct OrderPlaced { cents: i64 }
/// # impl aftercommit_core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
/// async fn charge(order: &OrderPlaced, lease: Lease, provider: &Provider) -> anyhow::Result<u64> {
///     Ok(provider.charge(order.cents, lease.idempotency_key()).await?)
/// }
///
/// async fn save(db: &mut PgConnection, receipt: &u64) -> anyhow::Result<()> {
///     Ok(())
/// }
///
/// # fn example(inbox: impl LeaseStore<Connection = PgConnection>, provider: Provider) {
/// let router = LeaseRouter::new().event_with_commit(charge, save).ignore_others().with_state(provider);
/// let consumer = Consumer::leased(inbox, router);
/// # }
/// ```
#[non_exhaustive]
pub struct LeaseRouter<S: InboxStore, X = NoState>(Routes<AnyRoute<S>, X>);

impl<S: InboxStore, X: 'static> LeaseRouter<S, X> {
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        Self(Routes::new("give each its own consumer, because a LeaseRouter has no `also`"))
    }

    /// Routes the type and version of `E` to an `async fn(&E, Lease[, &State])`, as [`Router::event`](crate::Router::event) does.
    ///
    /// The function returns `()` or [`Handled`], and any error that converts into a [`Failure`], such as `anyhow::Error`.
    #[must_use]
    pub fn event<E: EventType, Args>(self, function: impl LeaseEventFn<E, Handled, X, Args>) -> Self {
        self.route(function, Target::Ready(Box::new(NoWrites)))
    }

    /// Like [`event`](Self::event), for a function whose result is written to the database.
    ///
    /// `commit` is an `async fn(&mut Connection, &Output[, &Message][, &State])`. Its writes commit once, with the inbox record; see
    /// [`LeaseHandler::complete`].
    #[must_use]
    pub fn event_with_commit<E: EventType, O: Send + Sync + 'static, Args, CommitArgs>(
        self,
        function: impl LeaseEventFn<E, O, X, Args>,
        commit: impl CommitFn<S, O, X, CommitArgs>,
    ) -> Self {
        self.route(function, commit.into_target())
    }

    fn route<E: EventType, O: Send + Sync + 'static, Args, F: LeaseEventFn<E, O, X, Args>>(
        mut self,
        function: F,
        commit: Target<Box<dyn Commit<S, O>>, X>,
    ) -> Self {
        let target = function.into_target().join(commit, |call, commit| erased(Functions { call, commit }));
        self.0.event::<E>(Route::new::<F>(target));
        self
    }

    /// As [`Router::on`](crate::Router::on).
    #[must_use]
    pub fn on(mut self, event_type: impl Into<String>, version: u32, handler: impl LeaseHandler<S>) -> Self {
        self.0.on(event_type.into(), version, route_of(handler));
        self
    }

    /// As [`Router::on_type`](crate::Router::on_type).
    #[must_use]
    pub fn on_type(mut self, event_type: impl Into<String>, handler: impl LeaseHandler<S>) -> Self {
        self.0.on_type(event_type.into(), route_of(handler));
        self
    }

    /// As [`Router::ignore`](crate::Router::ignore).
    #[must_use]
    pub fn ignore<E: EventType>(mut self) -> Self {
        self.0.ignore::<E>();
        self
    }

    /// As [`Router::ignore_others`](crate::Router::ignore_others).
    #[must_use]
    pub fn ignore_others(mut self) -> Self {
        self.0.ignore_others();
        self
    }

    /// As [`Router::fallback`](crate::Router::fallback).
    #[must_use]
    pub fn fallback(mut self, handler: impl LeaseHandler<S>) -> Self {
        self.0.fallback(route_of(handler));
        self
    }

    /// As [`Router::classify`](crate::Router::classify).
    #[must_use]
    pub fn classify<E: Error + 'static>(mut self, class_of: fn(&E) -> Option<FailureClass>) -> Self {
        self.0.classify(class_of);
        self
    }

    /// As [`Router::with_state`](crate::Router::with_state).
    #[must_use]
    #[allow(clippy::needless_pass_by_value, reason = "owned, as for every other handler's state")]
    pub fn with_state(self, state: X) -> LeaseRouter<S> {
        LeaseRouter(self.0.with_state(&state))
    }
}

fn route_of<S: InboxStore, X, H: LeaseHandler<S>>(handler: H) -> Route<AnyRoute<S>, X> {
    Route::new::<H>(Target::Ready(erased(handler)))
}

impl<S: InboxStore, X: 'static> Default for LeaseRouter<S, X> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: InboxStore, X> std::fmt::Debug for LeaseRouter<S, X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// What the function of a [`LeaseRouter`]'s route has returned.
#[derive(Debug)]
#[non_exhaustive]
pub struct RouteOutput(Box<dyn Any + Send + Sync>);

#[async_trait]
impl<S: InboxStore> LeaseHandler<S> for LeaseRouter<S> {
    type Output = RouteOutput;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.0.find(message)?.handler().map_or(Ok(()), |handler| handler.decode(message))
    }

    fn ignores(&self, message: &Message) -> bool {
        let found = self.0.find(message);
        found.is_ok_and(|found| found.handler().is_none_or(|handler| handler.ignores(message)))
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        match self.0.find(message) {
            Ok(Match::Route(handler)) => handler.circuit_breaker_ignores(message),
            _ => true,
        }
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        Some(self.0.describe())
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        self.0.check()
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.0.find_route(event_type, version).is_ok()
    }

    fn callee(&self, message: &Message) -> Option<CalleeId> {
        self.0.find(message).ok()?.handler()?.callee(message)
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let Some(first) = leases.first() else { return Ok(()) };
        let Some(handler) = self.0.find(first.message())?.handler() else { return Ok(()) };
        handler.handle_batch(leases).await.map_err(|failure| self.0.classified(failure))
    }

    async fn handle(&self, lease: &Lease) -> Result<RouteOutput, Failure> {
        let Some(handler) = self.0.find(lease.message())?.handler() else {
            return Ok(RouteOutput(Box::new(())));
        };
        handler.handle(lease).await.map_err(|failure| self.0.classified(failure))
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &RouteOutput,
        message: &Message,
    ) -> Result<Handled, Failure> {
        let Some(handler) = self.0.find(message)?.handler() else { return Ok(Handled::Applied) };
        handler.complete(db, output, message).await.map_err(|failure| self.0.classified(failure))
    }

    fn result_without_writes(&self, output: &RouteOutput, message: &Message) -> Option<Handled> {
        self.0.find(message).ok()?.handler()?.result_without_writes(output, message)
    }
}

/// Hides the type of a handler's output, which differs between routes.
struct Erased<H>(H);

fn erased<S: InboxStore>(handler: impl LeaseHandler<S>) -> AnyRoute<S> {
    Box::new(Erased(handler))
}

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
struct Functions<S: InboxStore, O> {
    call: Box<dyn Call<O>>,
    commit: Box<dyn Commit<S, O>>,
}

#[async_trait]
impl<S: InboxStore, O: Send + Sync + 'static> LeaseHandler<S> for Functions<S, O> {
    type Output = O;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.call.decode(message)
    }

    async fn handle(&self, lease: &Lease) -> Result<O, Failure> {
        self.call.call(lease).await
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
