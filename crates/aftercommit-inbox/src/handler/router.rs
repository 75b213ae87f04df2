//! One handler per event type and schema version.

use std::collections::HashMap;

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;

use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// A handler that routes messages by event type and schema version.
///
/// A message without a matching route is poison, and is dead-lettered before it is claimed. The type of a
/// CloudEvent is its `type` attribute.
///
/// ```
/// # use aftercommit_inbox::{Consumer, Handler, InboxStore, Router};
/// # fn example<S: InboxStore>(store: S, created: impl Handler<S>, paid: impl Handler<S>) -> Consumer<S> {
/// let router = Router::new().on("order.created", 1, created).on("order.paid", 2, paid);
/// Consumer::new(store, router)
/// # }
/// ```
pub struct Router<S: InboxStore> {
    // Nested by type and then version, so that a lookup does not allocate.
    routes: HashMap<String, HashMap<String, Box<dyn Handler<S>>>>,
    any_version: HashMap<String, Box<dyn Handler<S>>>,
}

impl<S: InboxStore> Router<S> {
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        Self { routes: HashMap::new(), any_version: HashMap::new() }
    }

    /// Sets the handler for an event type and schema version, replacing any earlier one. The version is compared as a
    /// plain decimal string.
    #[must_use]
    pub fn on(mut self, event_type: impl Into<String>, version: u32, handler: impl Handler<S>) -> Self {
        self.routes.entry(event_type.into()).or_default().insert(version.to_string(), Box::new(handler));
        self
    }

    /// Sets the handler for the messages of an event type that no route of [`on`](Self::on) matches. That includes messages
    /// without a schema version, such as CloudEvents.
    #[must_use]
    pub fn on_type(mut self, event_type: impl Into<String>, handler: impl Handler<S>) -> Self {
        self.any_version.insert(event_type.into(), Box::new(handler));
        self
    }

    fn route(&self, message: &Message) -> Result<&dyn Handler<S>, Failure> {
        let event_type =
            message.event_type.as_deref().ok_or_else(|| Failure::poison("the message has no type"))?;
        let (versions, version) = (self.routes.get(event_type), message.schema_version.as_deref());
        let exact = versions.zip(version).and_then(|(versions, version)| versions.get(version));
        exact.or_else(|| self.any_version.get(event_type)).map(Box::as_ref).ok_or_else(|| {
            Failure::poison(match (versions, version) {
                (None, _) => format!("no handler for type {event_type:?}"),
                (_, None) => format!(
                    "the message of type {event_type:?} has no schema version; route it with Router::on_type"
                ),
                (_, Some(version)) => format!("no handler for type {event_type:?} in version {version:?}"),
            })
        })
    }
}

impl<S: InboxStore> Default for Router<S> {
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
        self.route(message)?.decode(message)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.route(message)?.handle(db, message).await
    }
}
