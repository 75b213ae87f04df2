//! One handler per event type and schema version.

use std::collections::HashMap;
use std::error::Error;

use aftercommit_core::{EventType, Failure, FailureClass, Message};
use async_trait::async_trait;
use futures_util::future::Either;

use crate::function::{EventFn, NoState, Target};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// The version of an [`EventType`] whose message states none.
const FIRST_VERSION: &str = "1";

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
pub struct Router<S: InboxStore, X = NoState> {
    // Nested by type and then version, so that a lookup does not allocate.
    routes: HashMap<String, HashMap<String, Route<S, X>>>,
    any_version: HashMap<String, Box<dyn Handler<S>>>,
    /// Types and versions.
    ignored: Vec<(&'static str, String)>,
    others: Others<S>,
    classifiers: Vec<Box<dyn Fn(Failure) -> Failure + Send + Sync>>,
}

struct Route<S: InboxStore, X> {
    target: Target<S, X>,
    needs_version: bool,
}

/// What happens to the types without a route.
enum Others<S: InboxStore> {
    DeadLetter,
    Ignore,
    Fallback(Box<dyn Handler<S>>),
}

enum Match<'a, S: InboxStore> {
    Route(&'a dyn Handler<S>),
    Fallback(&'a dyn Handler<S>),
    Ignored,
}

impl<S: InboxStore, X> Router<S, X> {
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        let (routes, any_version, ignored, classifiers) = Default::default();
        Self { routes, any_version, ignored, others: Others::DeadLetter, classifiers }
    }

    /// Routes the type and version of `E` to an `async fn(&mut Connection, &E[, &Message][, &State])`, replacing any earlier route. The body
    /// is [JSON](crate::json), and a message without a version has version 1.
    ///
    /// The function returns `()` or [`Handled`], and any error that converts into a [`Failure`], such as `anyhow::Error`.
    #[must_use]
    pub fn event<E: EventType, Args>(mut self, function: impl EventFn<S, E, X, Args>) -> Self {
        let route = Route { target: function.into_target(), needs_version: false };
        self.routes.entry(E::TYPE.to_owned()).or_default().insert(E::VERSION.to_string(), route);
        self
    }

    /// Sets the handler for an event type and schema version, replacing any earlier one. The version is compared as a
    /// plain decimal string.
    #[must_use]
    pub fn on(mut self, event_type: impl Into<String>, version: u32, handler: impl Handler<S>) -> Self {
        let route = Route { target: Either::Left(Box::new(handler)), needs_version: true };
        self.routes.entry(event_type.into()).or_default().insert(version.to_string(), route);
        self
    }

    /// Sets the handler for the messages of an event type that no other route matches. That includes messages
    /// without a schema version, such as CloudEvents.
    #[must_use]
    pub fn on_type(mut self, event_type: impl Into<String>, handler: impl Handler<S>) -> Self {
        self.any_version.insert(event_type.into(), Box::new(handler));
        self
    }

    /// Records the messages of `E`'s type as applied, without decoding them. If another version of that type has a route, only
    /// `E`'s version is ignored.
    #[must_use]
    pub fn ignore<E: EventType>(mut self) -> Self {
        self.ignored.push((E::TYPE, E::VERSION.to_string()));
        self
    }

    /// Ignores every type without a route, replacing any [`fallback`](Self::fallback). A message without a type is still poison.
    #[must_use]
    pub fn ignore_others(self) -> Self {
        Self { others: Others::Ignore, ..self }
    }

    /// Sets the handler for the types that are neither routed nor ignored, and for messages without a type. The circuit breaker
    /// does not count its successes.
    #[must_use]
    pub fn fallback(self, handler: impl Handler<S>) -> Self {
        Self { others: Others::Fallback(Box::new(handler)), ..self }
    }

    /// Gives the variants of your error type their classes, for all handlers; see [`Failure::classify`].
    #[must_use]
    pub fn classify<E: Error + 'static>(mut self, class_of: fn(&E) -> Option<FailureClass>) -> Self {
        self.classifiers.push(Box::new(move |failure| failure.classify(class_of)));
        self
    }

    /// Gives a clone of `state` to each function of an earlier [`event`](Self::event) that takes `&State` last. With an `Arc<T>`,
    /// the functions may take `&T`.
    #[must_use]
    #[allow(clippy::needless_pass_by_value, reason = "owned, as for every other handler's state")]
    pub fn with_state(self, state: X) -> Router<S> {
        let Self { routes, any_version, ignored, others, classifiers } = self;
        let bind = |(version, route): (String, Route<S, X>)| {
            let handler = match route.target {
                Either::Left(handler) => handler,
                Either::Right(create) => create(&state),
            };
            (version, Route { target: Either::Left(handler), needs_version: route.needs_version })
        };
        let routes =
            routes.into_iter().map(|(name, versions)| (name, versions.into_iter().map(bind).collect()));
        Router { routes: routes.collect(), any_version, ignored, others, classifiers }
    }

    fn route(&self, message: &Message) -> Result<Match<'_, S>, Failure> {
        let event_type = match (message.event_type.as_deref(), &self.others) {
            (Some(event_type), _) => event_type,
            (None, Others::Fallback(handler)) => return Ok(Match::Fallback(&**handler)),
            (None, _) => return Err(Failure::poison("the message has no type")),
        };
        let (versions, stated) = (self.routes.get(event_type), message.schema_version.as_deref());
        let version = stated.unwrap_or(FIRST_VERSION);
        if let Some(Route { target: Either::Left(handler), needs_version }) =
            versions.and_then(|it| it.get(version))
            && (stated.is_some() || !needs_version)
        {
            return Ok(Match::Route(&**handler));
        }
        let any_version = self.any_version.get(event_type);
        let is_routed = versions.is_some() || any_version.is_some();
        if self
            .ignored
            .iter()
            .any(|(name, ignored)| *name == event_type && (!is_routed || ignored == version))
        {
            return Ok(Match::Ignored);
        }
        match (any_version, &self.others) {
            (Some(handler), _) => Ok(Match::Route(&**handler)),
            _ if is_routed => Err(Failure::poison(match stated {
                Some(_) => format!(
                    "no handler for type {event_type:?} in version {version:?}; add a route for that version"
                ),
                None => format!(
                    "the message of type {event_type:?} has no schema version; route it with Router::on_type, or as version 1 with Router::event"
                ),
            })),
            (_, Others::Ignore) => Ok(Match::Ignored),
            (_, Others::Fallback(handler)) => Ok(Match::Fallback(&**handler)),
            (_, Others::DeadLetter) => Err(Failure::poison(format!(
                "no handler for type {event_type:?}; handle it with Router::event or fallback, or skip it with ignore or ignore_others"
            ))),
        }
    }
}

impl<S: InboxStore, X> Default for Router<S, X> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: InboxStore> std::fmt::Debug for Router<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let routes = self.routes.iter().map(|(event_type, versions)| (event_type, versions.keys()));
        let any_version = self.any_version.keys().map(|event_type| (event_type, ["any"]));
        f.debug_map().entries(routes.map(|(t, v)| (t, v.collect::<Vec<_>>()))).entries(any_version).finish()
    }
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Router<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        let (Match::Route(handler) | Match::Fallback(handler)) = self.route(message)? else { return Ok(()) };
        handler.decode(message)
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        !matches!(self.route(message), Ok(Match::Route(handler)) if !handler.circuit_breaker_ignores(message))
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let (Match::Route(handler) | Match::Fallback(handler)) = self.route(message)? else {
            return Ok(Handled::Applied);
        };
        let handled = handler.handle(db, message).await;
        handled
            .map_err(|failure| self.classifiers.iter().fold(failure, |failure, classify| classify(failure)))
    }
}
