//! The router of lease mode.

use std::any::{Any, type_name_of_val};
use std::error::Error;

use aftercommit_core::{ConfigError, EventType, Failure, FailureClass, Message, RouteSummary};
use async_trait::async_trait;

use super::route::LeaseRoute;
use super::{CalleeId, Decision, Lease, LeaseHandler};
use crate::function::result::Returned;
use crate::function::{CommitFn, LeaseEventFn, NoState, PrepareFn};
use crate::handler::Handled;
use crate::handler::routes::{Match, Route, Routes, Target};
use crate::store::InboxStore;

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
/// async fn charge(order: &OrderPlaced, lease: &Lease, provider: &Provider) -> anyhow::Result<u64> {
///     Ok(provider.charge(order.cents, lease.idempotency_key()).await?)
/// }
///
/// async fn save(db: &mut PgConnection, order: &OrderPlaced, receipt: &u64) -> anyhow::Result<()> {
///     Ok(())
/// }
///
/// # fn example(inbox: impl LeaseStore<Connection = PgConnection>, provider: Provider) {
/// let router = LeaseRouter::new().event_with_commit(charge, save).ignore_others().with_state(provider);
/// let consumer = Consumer::leased(inbox, router);
/// # }
/// ```
#[non_exhaustive]
pub struct LeaseRouter<S: InboxStore, X = NoState>(Routes<LeaseRoute<S>, X>);

impl<S: InboxStore, X: 'static> LeaseRouter<S, X> {
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        Self(Routes::new("give each its own consumer, because a LeaseRouter has no `also`"))
    }

    /// Routes the type and version of `E` to an `async fn(&E, &Lease[, &State])`, as [`Router::event`](crate::Router::event) does.
    /// It may also take the event or the lease by value.
    ///
    /// The function returns `()` or [`Handled`], and any error that converts into a [`Failure`], such as `anyhow::Error`.
    #[must_use]
    pub fn event<E: EventType, Args>(mut self, function: impl LeaseEventFn<E, Handled, X, Args>) -> Self {
        let name = type_name_of_val(&function);
        self.0.event::<E>(Route::named(name, function.into_target().map(LeaseRoute::without_commit)));
        self
    }

    /// Like [`event`](Self::event), for a function whose result is written to the database.
    ///
    /// `commit` is an `async fn(&mut Connection, &E, &Output[, &State])`, which may leave out an output of `()`, or an
    /// `async fn(&mut Connection, &Output[, &Message][, &State])`. Its writes commit once, with the inbox record; see
    /// [`LeaseHandler::complete`].
    #[must_use]
    pub fn event_with_commit<E: EventType, O: Send + Sync + 'static, Args, CommitArgs>(
        mut self,
        function: impl LeaseEventFn<E, Returned<O>, X, Args>,
        commit: impl CommitFn<S, E, O, X, CommitArgs>,
    ) -> Self {
        let name = type_name_of_val(&function);
        let target = function.into_target().join(commit.into_target(), LeaseRoute::with_commit);
        self.0.event::<E>(Route::named(name, target));
        self
    }

    /// Gives the route of `E` a transaction before its call: an `async fn(&mut Connection, &E[, &Message][, &State])` that returns a
    /// [`Decision`]. It marks the work as started, or finds that it is no longer wanted. It commits once for a message, so a retry
    /// only repeats the call.
    ///
    /// The consumer refuses to start unless `E` was routed before this call, or if it gets two such functions.
    ///
    /// ```
    /// # use aftercommit_inbox::{Decision, InboxStore, Lease, LeaseRouter};
    /// # struct PgConnection;
    /// # async fn mark_as_paying(db: &mut PgConnection, id: i64) -> anyhow::Result<bool> { Ok(true) }
    /// # #[derive(serde::Deserialize)] struct PayoutRequested { id: i64 }
    /// # impl aftercommit_core::EventType for PayoutRequested { const TOPIC: &str = "payouts"; const TYPE: &str = "payout.requested"; }
    /// # async fn pay(payout: &PayoutRequested, lease: &Lease) -> anyhow::Result<()> { Ok(()) }
    /// async fn start(db: &mut PgConnection, payout: &PayoutRequested) -> anyhow::Result<Decision> {
    ///     let is_still_wanted = mark_as_paying(db, payout.id).await?;
    ///     Ok(if is_still_wanted { Decision::Call } else { Decision::Skip })
    /// }
    ///
    /// # fn example<S: InboxStore<Connection = PgConnection>>() -> LeaseRouter<S> {
    /// LeaseRouter::new().event(pay).before(start)
    /// # }
    /// ```
    #[must_use]
    pub fn before<E: EventType, Args>(mut self, function: impl PrepareFn<S, E, X, Args>) -> Self {
        let name = type_name_of_val(&function);
        let Some(mut route) = self.0.take::<E>() else {
            self.0.refuse(format!("{name} has no call to precede; route {} first, and then add it", E::TYPE));
            return self;
        };
        if let [earlier, _call] = route.functions[..] {
            self.0.refuse(format!(
                "{name} would replace {earlier} before the call for {}; combine the two",
                E::TYPE
            ));
        }
        route.target = route.target.join(function.into_target(), LeaseRoute::preceded_by);
        route.functions.insert(0, name);
        self.0.event::<E>(route);
        self
    }

    /// As [`Router::merge`](crate::Router::merge).
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.0.merge(other.0);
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

fn route_of<S: InboxStore, X, H: LeaseHandler<S>>(handler: H) -> Route<LeaseRoute<S>, X> {
    Route::new::<H>(Target::Ready(LeaseRoute::new(handler)))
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
pub struct RouteOutput(pub(super) Box<dyn Any + Send + Sync>);

#[async_trait]
impl<S: InboxStore> LeaseHandler<S> for LeaseRouter<S> {
    type Output = RouteOutput;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.0.find(message)?.handler().map_or(Ok(()), |route| route.handler.decode(message))
    }

    fn ignores(&self, message: &Message) -> bool {
        let found = self.0.find(message);
        found.is_ok_and(|found| found.handler().is_none_or(|route| route.handler.ignores(message)))
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        match self.0.find(message) {
            Ok(Match::Route(route)) => route.handler.circuit_breaker_ignores(message),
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
        let route = self.0.find(message).ok()?.handler()?;
        // A preparation needs a lease.
        route.handler.callee(message).filter(|_| !route.needs_preparation(message))
    }

    fn needs_preparation(&self, message: &Message) -> bool {
        let route = self.0.find(message).ok().and_then(|found| found.handler());
        route.is_some_and(|route| route.needs_preparation(message))
    }

    async fn prepare(&self, db: &mut S::Connection, message: &Message) -> Result<Decision, Failure> {
        let Some(route) = self.0.find(message)?.handler() else { return Ok(Decision::Call) };
        route.prepare(db, message).await.map_err(|failure| self.0.classified(failure))
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let Some(first) = leases.first() else { return Ok(()) };
        let Some(route) = self.0.find(first.message())?.handler() else { return Ok(()) };
        route.handler.handle_batch(leases).await.map_err(|failure| self.0.classified(failure))
    }

    async fn handle(&self, lease: &Lease) -> Result<RouteOutput, Failure> {
        let Some(route) = self.0.find(lease.message())?.handler() else {
            return Ok(RouteOutput(Box::new(())));
        };
        route.call(lease).await.map_err(|failure| self.0.classified(failure))
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &RouteOutput,
        message: &Message,
    ) -> Result<Handled, Failure> {
        let Some(route) = self.0.find(message)?.handler() else { return Ok(Handled::Applied) };
        route.handler.complete(db, output, message).await.map_err(|failure| self.0.classified(failure))
    }

    fn result_without_writes(&self, output: &RouteOutput, message: &Message) -> Option<Handled> {
        self.0.find(message).ok()?.handler()?.handler.result_without_writes(output, message)
    }
}
