//! The routing table of both modes: one handler for each event type and schema version.

use std::collections::BTreeMap;
use std::error::Error;

use aftercommit_core::driver::envelope::header::EVENT_TYPE;
use aftercommit_core::{ConfigError, EventType, Failure, FailureClass, Message, RouteSummary};

use crate::function::NoState;

/// The version of an [`EventType`] whose message states none.
const FIRST_VERSION: &str = "1";

/// A handler `H`, or the function that creates it from the state `X`.
#[doc(hidden)]
#[non_exhaustive]
pub enum Target<H, X> {
    Ready(H),
    NeedsState(Box<dyn FnOnce(&X) -> H + Send + Sync>),
}

impl<H, X> std::fmt::Debug for Target<H, X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").finish_non_exhaustive()
    }
}

impl<H: Send + Sync + 'static, X: 'static> Target<H, X> {
    pub(crate) fn map<J: 'static>(self, convert: fn(H) -> J) -> Target<J, X> {
        match self {
            Self::Ready(handler) => Target::Ready(convert(handler)),
            Self::NeedsState(create) => Target::NeedsState(Box::new(move |state| convert(create(state)))),
        }
    }

    /// Joins two targets into one.
    pub(crate) fn join<G: Send + Sync + 'static, J: 'static>(
        self,
        other: Target<G, X>,
        join: fn(H, G) -> J,
    ) -> Target<J, X> {
        match (self, other) {
            (Self::Ready(first), Target::Ready(second)) => Target::Ready(join(first, second)),
            (first, second) => {
                Target::NeedsState(Box::new(move |state| join(first.bind(state), second.bind(state))))
            }
        }
    }
}

impl<H, X> Target<H, X> {
    fn bind(self, state: &X) -> H {
        match self {
            Self::Ready(handler) => handler,
            Self::NeedsState(create) => create(state),
        }
    }
}

pub(crate) struct Route<H, X> {
    pub(crate) target: Target<H, X>,
    /// The names of its functions, in the order in which they run.
    pub(crate) functions: Vec<&'static str>,
    needs_version: bool,
    topic: Option<&'static str>,
}

impl<H, X> Route<H, X> {
    /// `F` is the application's function or handler.
    pub(crate) fn new<F>(target: Target<H, X>) -> Self {
        Self::named(std::any::type_name::<F>(), target)
    }

    pub(crate) fn named(function: &'static str, target: Target<H, X>) -> Self {
        Self { target, functions: vec![function], needs_version: false, topic: None }
    }

    fn bind(self, state: &X) -> Route<H, NoState> {
        let Self { target, functions, needs_version, topic } = self;
        Route { target: Target::Ready(target.bind(state)), functions, needs_version, topic }
    }

    fn describe(&self, event_type: Option<&str>) -> RouteSummary {
        let mut summary = RouteSummary::new(event_type, false);
        summary.topic = self.topic;
        summary.functions.clone_from(&self.functions);
        summary
    }

    /// `None` only if a function takes [`NoState`] itself as its state, which no application can create.
    const fn handler(&self) -> Option<&H> {
        match &self.target {
            Target::Ready(handler) => Some(handler),
            Target::NeedsState(_) => None,
        }
    }
}

pub(crate) enum Match<'a, H> {
    Route(&'a H),
    Fallback(&'a H),
    Ignored,
}

impl<'a, H> Match<'a, H> {
    pub(crate) const fn handler(&self) -> Option<&'a H> {
        match *self {
            Self::Route(handler) | Self::Fallback(handler) => Some(handler),
            Self::Ignored => None,
        }
    }
}

pub(crate) struct Routes<H, X> {
    /// Nested by type and then version, so that a lookup does not allocate.
    versions: BTreeMap<String, BTreeMap<String, Route<H, X>>>,
    any_version: BTreeMap<String, Route<H, X>>,
    fallback: Option<Route<H, X>>,
    rules: Rules,
}

/// The part of the table that does not depend on the handlers' type.
struct Rules {
    /// Types and versions.
    ignored: Vec<(&'static str, String)>,
    ignores_others: bool,
    classifiers: Vec<Box<dyn Fn(Failure) -> Failure + Send + Sync>>,
    /// One error for each route that was given a second function.
    conflicts: Vec<String>,
    /// How to keep both of two functions in this mode.
    conflict_fix: &'static str,
    /// The other errors, each with its fix.
    mistakes: Vec<String>,
}

impl<H, X> Routes<H, X> {
    pub(crate) const fn new(conflict_fix: &'static str) -> Self {
        let rules = Rules {
            ignored: Vec::new(),
            ignores_others: false,
            classifiers: Vec::new(),
            conflicts: Vec::new(),
            conflict_fix,
            mistakes: Vec::new(),
        };
        Self { versions: BTreeMap::new(), any_version: BTreeMap::new(), fallback: None, rules }
    }

    pub(crate) fn event<E: EventType>(&mut self, route: Route<H, X>) {
        self.insert(E::TYPE.to_owned(), E::VERSION.to_string(), Route { topic: Some(E::TOPIC), ..route });
    }

    /// Removes the route of `E`, so that the caller can add to it.
    pub(crate) fn take<E: EventType>(&mut self) -> Option<Route<H, X>> {
        self.versions.get_mut(E::TYPE)?.remove(&E::VERSION.to_string())
    }

    pub(crate) fn on(&mut self, event_type: String, version: u32, route: Route<H, X>) {
        self.insert(event_type, version.to_string(), Route { needs_version: true, ..route });
    }

    fn insert(&mut self, event_type: String, version: String, route: Route<H, X>) {
        let what = format!("{event_type} version {version}");
        let is_ignored =
            self.rules.ignored.iter().any(|(name, ignored)| *name == event_type && *ignored == version);
        let versions = self.versions.entry(event_type).or_default();
        self.rules.note_conflict(&what, versions.get(&version), &route.functions);
        if is_ignored {
            self.rules.note_conflict_with("ignore", &what, &route.functions);
        }
        versions.insert(version, route);
    }

    /// Adds the other table's routes and rules, as if they had been declared here.
    pub(crate) fn merge(&mut self, other: Self) {
        for (event_type, versions) in other.versions {
            for (version, route) in versions {
                self.insert(event_type.clone(), version, route);
            }
        }
        for (event_type, route) in other.any_version {
            self.on_type(event_type, route);
        }
        for (event_type, version) in other.rules.ignored {
            self.ignore_version(event_type, version);
        }
        if let Some(route) = other.fallback {
            self.fallback(route);
        }
        if other.rules.ignores_others {
            self.ignore_others();
        }
        self.rules.classifiers.extend(other.rules.classifiers);
        self.rules.conflicts.extend(other.rules.conflicts);
        self.rules.mistakes.extend(other.rules.mistakes);
    }

    /// Makes the consumer refuse to start. `reason` includes the fix.
    pub(crate) fn refuse(&mut self, reason: String) {
        self.rules.mistakes.push(reason);
    }

    pub(crate) fn on_type(&mut self, event_type: String, route: Route<H, X>) {
        self.rules.note_conflict(&event_type, self.any_version.get(&event_type), &route.functions);
        self.any_version.insert(event_type, route);
    }

    pub(crate) fn ignore<E: EventType>(&mut self) {
        self.ignore_version(E::TYPE, E::VERSION.to_string());
    }

    fn ignore_version(&mut self, event_type: &'static str, version: String) {
        let earlier = self.versions.get(event_type).and_then(|versions| versions.get(&version));
        self.rules.note_conflict(&format!("{event_type} version {version}"), earlier, &["ignore"]);
        self.rules.ignored.push((event_type, version));
    }

    pub(crate) fn ignore_others(&mut self) {
        self.rules.note_conflict("the other types", self.fallback.take().as_ref(), &["ignore_others"]);
        self.rules.ignores_others = true;
    }

    pub(crate) fn fallback(&mut self, route: Route<H, X>) {
        self.rules.note_conflict("the other types", self.fallback.as_ref(), &route.functions);
        if self.rules.ignores_others {
            self.rules.note_conflict_with("ignore_others", "the other types", &route.functions);
        }
        self.fallback = Some(route);
    }

    pub(crate) fn classify<E: Error + 'static>(&mut self, class_of: fn(&E) -> Option<FailureClass>) {
        self.rules.classifiers.push(Box::new(move |failure| failure.classify(class_of)));
    }

    pub(crate) fn with_state(self, state: &X) -> Routes<H, NoState> {
        let bind_all = |routes: BTreeMap<String, Route<H, X>>| {
            routes.into_iter().map(|(name, route)| (name, route.bind(state))).collect()
        };
        Routes {
            versions: self.versions.into_iter().map(|(name, routes)| (name, bind_all(routes))).collect(),
            any_version: bind_all(self.any_version),
            fallback: self.fallback.map(|route| route.bind(state)),
            rules: self.rules,
        }
    }

    pub(crate) fn classified(&self, failure: Failure) -> Failure {
        self.rules.classifiers.iter().fold(failure, |failure, classify| classify(failure))
    }

    pub(crate) fn describe(&self) -> Vec<RouteSummary> {
        let mut summaries = Vec::new();
        for (event_type, versions) in &self.versions {
            summaries.extend(versions.values().map(|route| route.describe(Some(event_type))));
        }
        summaries.extend(self.any_version.iter().map(|(event_type, route)| route.describe(Some(event_type))));
        summaries.extend(self.fallback.iter().map(|route| route.describe(None)));
        summaries.extend(self.rules.ignored.iter().map(|(name, _)| RouteSummary::new(Some(name), true)));
        summaries
    }

    /// Fails if a route was given a second function, or the table was [refused](Self::refuse).
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if let Some(reason) = self.rules.mistakes.first() {
            return Err(ConfigError::Invalid { what: "the router", reason: reason.clone() });
        }
        if self.rules.conflicts.is_empty() {
            return Ok(());
        }
        let reason =
            format!("{}; remove one, or {}", self.rules.conflicts.join("; "), self.rules.conflict_fix);
        Err(ConfigError::Invalid { what: "the router", reason })
    }

    pub(crate) fn find(&self, message: &Message) -> Result<Match<'_, H>, Failure> {
        // The startup cannot check a router inside another, or behind a wrapper that does not forward `check_routes`.
        self.check().map_err(|error| Failure::infrastructure(error.to_string()))?;
        self.find_route(message.event_type.as_deref(), message.schema_version.as_deref())
    }

    /// `stated` is the schema version, if the message has one.
    pub(crate) fn find_route(
        &self,
        event_type: Option<&str>,
        stated: Option<&str>,
    ) -> Result<Match<'_, H>, Failure> {
        let fallback = self.fallback.as_ref().and_then(Route::handler).map(Match::Fallback);
        let Some(event_type) = event_type else { return fallback.ok_or_else(no_type) };
        let versions = self.versions.get(event_type);
        let version = stated.unwrap_or(FIRST_VERSION);
        let exact = versions.and_then(|versions| versions.get(version));
        let exact = exact.filter(|route| stated.is_some() || !route.needs_version);
        if let Some(handler) = exact.and_then(Route::handler) {
            return Ok(Match::Route(handler));
        }
        let any_version = self.any_version.get(event_type).and_then(Route::handler);
        let is_routed = versions.is_some() || any_version.is_some();
        let mut ignored = self.rules.ignored.iter().filter(|(name, _)| *name == event_type);
        if ignored.any(|(_, ignored)| !is_routed || ignored == version) {
            return Ok(Match::Ignored);
        }
        if let Some(handler) = any_version {
            return Ok(Match::Route(handler));
        }
        if is_routed {
            return Err(no_version(event_type, stated));
        }
        fallback.or_else(|| self.rules.ignores_others.then_some(Match::Ignored)).ok_or_else(|| {
            Failure::poison(format!(
                "no handler for type {event_type:?}; handle it with Router::event or fallback, or skip it with ignore or ignore_others"
            ))
        })
    }
}

impl Rules {
    fn note_conflict<H, X>(&mut self, what: &str, earlier: Option<&Route<H, X>>, later: &[&str]) {
        if let Some(earlier) = earlier {
            self.note_conflict_with(&earlier.functions.join(" and "), what, later);
        }
    }

    fn note_conflict_with(&mut self, earlier: &str, what: &str, later: &[&str]) {
        self.conflicts.push(format!("{} would replace {earlier} for {what}", later.join(" and ")));
    }
}

/// The error of a handler that decodes every message as a `T`, and has no router. `fix` names how to select its events.
pub(crate) fn unrouted<T>(fix: &str) -> ConfigError {
    let reason = format!(
        "it would take every event type for a {}; {fix}, or call Consumer::accept_mixed_types if it is meant for every message of its source",
        std::any::type_name::<T>()
    );
    ConfigError::Invalid { what: "the handler", reason }
}

/// The fix for an [`unrouted`] handler of single messages.
pub(crate) const USE_ROUTER: &str = "route it with Router::event or on_type";

fn no_type() -> Failure {
    Failure::poison(format!(
        "the message has no type; have its producer set the header {EVENT_TYPE}, or handle it with Router::fallback"
    ))
}

fn no_version(event_type: &str, stated: Option<&str>) -> Failure {
    Failure::poison(match stated {
        Some(version) => {
            format!("no handler for type {event_type:?} in version {version:?}; add a route for that version")
        }
        None => format!(
            "the message of type {event_type:?} has no schema version; route it with Router::on_type, or as version 1 with Router::event"
        ),
    })
}

impl<H, X> std::fmt::Debug for Routes<H, X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let versions = self.versions.iter().map(|(name, versions)| (name, Vec::from_iter(versions.keys())));
        let any_version = self.any_version.keys().map(|name| (name, ["any"]));
        f.debug_map().entries(versions).entries(any_version).finish()
    }
}
