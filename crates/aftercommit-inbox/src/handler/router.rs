//! The router of transactional mode.

use std::error::Error;

use aftercommit_core::{ConfigError, EventType, Failure, FailureClass, Message, RouteSummary};
use async_trait::async_trait;

use crate::function::{EventFn, NoState};
use crate::handler::routes::{Match, Route, Routes, Target};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// A handler that routes messages by event type and schema version.
///
/// By default a message without a matching route is poison, and is dead-lettered before it is claimed. An unknown version of a routed
/// type always is. The type of a CloudEvent is its `type` attribute. `X` is the [state](Self::with_state) that is still missing.
///
/// ```
/// # use aftercommit_inbox::{InboxStore, Router};
/// # struct PgConnection;
/// # #[derive(Clone)] struct Carrier;
/// # #[derive(serde::Deserialize)] struct OrderPlaced;
/// # impl aftercommit_core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
/// async fn ship(db: &mut PgConnection, order: &OrderPlaced, carrier: &Carrier) -> anyhow::Result<()> {
///     Ok(())
/// }
///
/// # fn example<S: InboxStore<Connection = PgConnection>>(carrier: Carrier) -> Router<S> {
/// Router::new().event(ship).ignore_others().with_state(carrier)
/// # }
/// ```
pub struct Router<S: InboxStore, X = NoState>(Routes<Box<dyn Handler<S>>, X>);

impl<S: InboxStore, X> Router<S, X> {
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        Self(Routes::new("run both in one transaction with Router::also"))
    }

    /// Routes the type and version of `E` to an `async fn(&mut Connection, &E[, &Message][, &State])`, which may also take `E` by
    /// value. The body is [JSON](crate::json), and a message without a version has version 1.
    ///
    /// The function returns `()` or [`Handled`], and any error that converts into a [`Failure`], such as `anyhow::Error`.
    /// The consumer refuses to start if `E` already has a route. To run both functions, use [`also`](Self::also).
    #[must_use]
    pub fn event<E: EventType, Args>(mut self, function: impl EventFn<S, E, X, Args>) -> Self {
        self.0.event::<E>(route_to(function));
        self
    }

    /// Like [`event`](Self::event), but runs the function after those that `E` already has, in the same transaction.
    ///
    /// If one fails, none commits. The message counts as applied if any function applies it, and else as rejected if any rejects it.
    ///
    /// ```
    /// # use aftercommit_inbox::{InboxStore, Router};
    /// # struct PgConnection;
    /// # #[derive(serde::Deserialize)] struct OrderPlaced;
    /// # impl aftercommit_core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
    /// # async fn ship(db: &mut PgConnection, order: &OrderPlaced) -> anyhow::Result<()> { Ok(()) }
    /// # async fn bill(db: &mut PgConnection, order: &OrderPlaced) -> anyhow::Result<()> { Ok(()) }
    /// # fn example<S: InboxStore<Connection = PgConnection>>() -> Router<S> {
    /// Router::new().event(ship).also(bill)
    /// # }
    /// ```
    #[must_use]
    pub fn also<E: EventType, Args>(mut self, function: impl EventFn<S, E, X, Args>) -> Self
    where
        X: 'static,
    {
        let mut route = route_to(function);
        if let Some(earlier) = self.0.take::<E>() {
            route.target =
                earlier.target.join(route.target, |first, second| Box::new(Both { first, second }));
            route.functions.splice(..0, earlier.functions);
        }
        self.0.event::<E>(route);
        self
    }

    /// Sets the only handler for an event type and schema version. The version is compared as a plain decimal string.
    #[must_use]
    pub fn on(mut self, event_type: impl Into<String>, version: u32, handler: impl Handler<S>) -> Self {
        self.0.on(event_type.into(), version, route_of(handler));
        self
    }

    /// Sets the handler for the messages of an event type that no other route matches. That includes messages
    /// without a schema version, such as CloudEvents.
    #[must_use]
    pub fn on_type(mut self, event_type: impl Into<String>, handler: impl Handler<S>) -> Self {
        self.0.on_type(event_type.into(), route_of(handler));
        self
    }

    /// Records the messages of `E`'s type as applied, without decoding them. If another version of that type has a route, only
    /// `E`'s version is ignored.
    #[must_use]
    pub fn ignore<E: EventType>(mut self) -> Self {
        self.0.ignore::<E>();
        self
    }

    /// Ignores every type without a route. A message without a type is still poison. It cannot be beside a [`fallback`](Self::fallback).
    #[must_use]
    pub fn ignore_others(mut self) -> Self {
        self.0.ignore_others();
        self
    }

    /// Sets the handler for the types that are neither routed nor ignored, and for messages without a type. The circuit breaker
    /// does not count its successes.
    #[must_use]
    pub fn fallback(mut self, handler: impl Handler<S>) -> Self {
        self.0.fallback(route_of(handler));
        self
    }

    /// Adds the routes and rules of another router with the same state. The consumer refuses to start if both route one type and
    /// version. Merge a router that needs no state after [`with_state`](Self::with_state).
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.0.merge(other.0);
        self
    }

    /// Gives the variants of your error type their classes, for all handlers; see [`Failure::classify`].
    #[must_use]
    pub fn classify<E: Error + 'static>(mut self, class_of: fn(&E) -> Option<FailureClass>) -> Self {
        self.0.classify(class_of);
        self
    }

    /// Gives a clone of `state` to each function of an earlier [`event`](Self::event) that takes `&State` last. With an `Arc<T>`,
    /// the functions may take `&T`.
    #[must_use]
    #[allow(clippy::needless_pass_by_value, reason = "owned, as for every other handler's state")]
    pub fn with_state(self, state: X) -> Router<S> {
        Router(self.0.with_state(&state))
    }
}

fn route_to<S: InboxStore, E, X, Args, F: EventFn<S, E, X, Args>>(
    function: F,
) -> Route<Box<dyn Handler<S>>, X> {
    Route::new::<F>(function.into_target())
}

fn route_of<S: InboxStore, X, H: Handler<S>>(handler: H) -> Route<Box<dyn Handler<S>>, X> {
    Route::new::<H>(Target::Ready(Box::new(handler)))
}

impl<S: InboxStore, X> Default for Router<S, X> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: InboxStore> std::fmt::Debug for Router<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Router<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.0.find(message)?.handler().map_or(Ok(()), |handler| handler.decode(message))
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        match self.0.find(message) {
            Ok(Match::Route(handler)) => handler.circuit_breaker_ignores(message),
            _ => true,
        }
    }

    fn ignores(&self, message: &Message) -> bool {
        self.0.find(message).is_ok_and(|found| found.handler().is_none_or(|handler| handler.ignores(message)))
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

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let Some(handler) = self.0.find(message)?.handler() else { return Ok(Handled::Applied) };
        handler.handle(db, message).await.map_err(|failure| self.0.classified(failure))
    }
}

/// Two handlers of one event type.
struct Both<S: InboxStore> {
    first: Box<dyn Handler<S>>,
    second: Box<dyn Handler<S>>,
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Both<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.first.decode(message)?;
        self.second.decode(message)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let first = self.first.handle(db, message).await?;
        let second = self.second.handle(db, message).await?;
        Ok(match (first, second) {
            (Handled::Applied, _) | (_, Handled::Applied) => Handled::Applied,
            (Handled::Rejected, _) | (_, Handled::Rejected) => Handled::Rejected,
            (Handled::Duplicate, Handled::Duplicate) => Handled::Duplicate,
        })
    }
}
