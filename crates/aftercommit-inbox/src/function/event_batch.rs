//! Functions that take many events of one type.

use std::marker::PhantomData;
use std::sync::Arc;

use aftercommit_core::{ConfigError, EventType, Failure, Message, RouteSummary};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{FnHandler, NoState, Signature};
use crate::handler::decode::json;
use crate::handler::routes::{Route, Routes, Target};
use crate::handler::{BatchHandler, Handled};
use crate::store::InboxStore;

/// The form of [`event_batch_fn`].
#[derive(Debug)]
#[non_exhaustive]
pub struct EventBatch<E> {
    /// Its only route is that of `E`.
    routes: Routes<(), NoState>,
    event: PhantomData<fn() -> E>,
}

impl<E> EventBatch<E> {
    /// Whether the message is an `E`. Otherwise it is ignored, or has no route and fails.
    fn takes(&self, message: &Message) -> Result<bool, Failure> {
        Ok(self.routes.find(message)?.handler().is_some())
    }
}

/// Creates a [batch handler](BatchHandler) from an `async fn` that takes the connection and the events of one type and version as
/// `&[&E]`, and optionally their `&[&Message]`.
///
/// Other messages follow the rules of a [`Router`](crate::Router): they are dead-lettered without affecting their batch, unless the
/// handler's `ignore::<Other>()` or `ignore_others()` covers them.
///
/// ```
/// # use aftercommit_inbox::{Consumer, InboxStore, event_batch_fn};
/// # struct PgConnection;
/// # async fn add_revenue(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// # #[derive(serde::Deserialize)] struct OrderPlaced { cents: i64 }
/// # impl aftercommit_core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
/// async fn book(db: &mut PgConnection, orders: &[&OrderPlaced]) -> anyhow::Result<()> {
///     Ok(add_revenue(db, orders.iter().map(|order| order.cents).sum()).await?)
/// }
///
/// # fn example(inbox: impl InboxStore<Connection = PgConnection>) {
/// let consumer = Consumer::batch(inbox, event_batch_fn(book).ignore_others());
/// # }
/// ```
pub fn event_batch_fn<E: EventType, F, Args>(function: F) -> FnHandler<EventBatch<E>, F, Args> {
    let mut routes = Routes::new("give each its own consumer");
    routes.event::<E>(Route::new::<F>(Target::Ready(())));
    FnHandler::new(EventBatch { routes, event: PhantomData }, function)
}

impl<E, F, Args, X> FnHandler<EventBatch<E>, F, Args, X> {
    /// As [`Router::ignore`](crate::Router::ignore).
    #[must_use]
    pub fn ignore<Other: EventType>(mut self) -> Self {
        self.form.routes.ignore::<Other>();
        self
    }

    /// As [`Router::ignore_others`](crate::Router::ignore_others).
    #[must_use]
    pub fn ignore_others(mut self) -> Self {
        self.form.routes.ignore_others();
        self
    }
}

#[async_trait]
impl<S, E, F, Args, X> BatchHandler<S> for FnHandler<EventBatch<E>, F, Args, X>
where
    S: InboxStore,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a [&'a E], &'a [&'a Message], X, Vec<Handled>, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        if self.form.takes(message)? {
            message.decode_once(json::<E>)?;
        }
        Ok(())
    }

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        !self.form.takes(message).unwrap_or(false)
    }

    fn ignores(&self, message: &Message) -> bool {
        self.form.takes(message).is_ok_and(|is_taken| !is_taken)
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        self.form.routes.check()
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        Some(self.form.routes.describe())
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.form.routes.find_route(event_type, version).is_ok()
    }

    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let mut positions = Vec::new();
        for (position, message) in messages.iter().enumerate() {
            if self.form.takes(message)? {
                positions.push(position);
            }
        }
        let mut results = vec![Handled::Applied; messages.len()];
        if positions.is_empty() {
            return Ok(results);
        }
        let taken: Vec<&Message> = positions.iter().map(|position| messages[*position]).collect();
        let decoded: Vec<Arc<E>> =
            taken.iter().map(|message| message.decode_once(json::<E>)).collect::<Result<_, _>>()?;
        let events: Vec<&E> = decoded.iter().map(Arc::as_ref).collect();
        let handled = self.function.invoke(db, &events, &taken, &self.state).await?;
        let handled = if self.function.has_one_result() { handled.repeat(taken.len()) } else { handled };
        if handled.len() != taken.len() {
            return Err(Failure::invariant(format!(
                "the batch function returned {} results for {} events; return one for each",
                handled.len(),
                taken.len()
            )));
        }
        for (position, result) in positions.into_iter().zip(handled) {
            results[position] = result;
        }
        Ok(results)
    }
}
