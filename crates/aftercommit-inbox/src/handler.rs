//! The handler traits, which the application implements. Handlers run inside the inbox's transaction.

pub(crate) mod call;
pub(crate) mod decode;
pub(crate) mod mode;
pub(crate) mod router;
pub(crate) mod routes;
pub(crate) mod sequence;
pub(crate) mod typed;

use aftercommit_core::{ConfigError, Failure, Message, RouteSummary};
use async_trait::async_trait;
use futures_util::future::BoxFuture;

use crate::store::InboxStore;

/// The result of a successful handler call. Every variant is committed and acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Handled {
    /// The message was applied.
    Applied,
    /// A business rule rejected the message, for example for lack of stock. The handler's writes, such as a record of
    /// the rejection, are committed.
    Rejected,
    /// The handler found that the message was applied earlier, although the inbox had no record of its id, and wrote
    /// nothing.
    Duplicate,
}

/// Handles one message inside the inbox's transaction.
///
/// The handler writes through `db`, and its writes commit atomically with the claim. It cannot acknowledge the message.
/// It may use any feature of the database driver; a nested `begin` creates a savepoint. It must not end the
/// transaction: that is detected and counts as a failure.
///
/// It runs again after a failure, deadlock or crash. So any effect outside `db` (HTTP, mail, another database) happens
/// at least once, and needs the message id as an idempotency key.
#[async_trait]
pub trait Handler<S: InboxStore>: Send + Sync + 'static {
    /// Validates a message before it is claimed.
    ///
    /// A failure here needs no transaction and does not affect the rest of the batch. [`typed`](crate::typed) decodes
    /// the body here, and [`Router`](crate::Router) looks up the route.
    ///
    /// # Errors
    /// [`Failure`], usually poison.
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        let _ = message;
        Ok(())
    }

    /// As [`Consumer::circuit_breaker_ignores`](crate::Consumer::circuit_breaker_ignores). Default: `false`. A handler that wraps
    /// another should forward it.
    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// Describes each route of a handler that selects by event type, as [`Router`](crate::Router) does. The consumer calls it at
    /// startup, to refuse a route that gets no messages and to leave other deployments their types. Default: `None`. A handler that wraps another should forward it.
    fn routes(&self) -> Option<Vec<RouteSummary>> {
        None
    }

    /// Checks at startup that each function gets the events that it was written for, and no others. Default: `Ok`. A handler that wraps
    /// another should forward it.
    ///
    /// # Errors
    /// [`ConfigError`] if a router has two functions for one route, or if a typed handler would get every event type. The consumer
    /// does not start, unless the handler has no [`routes`](Self::routes) and it [accepts mixed types](crate::Consumer::accept_mixed_types).
    fn check_routes(&self) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Whether a route handles or ignores the messages of this event type and schema version. A dead letter in the database that had no
    /// route runs again by itself once a deployment has one. Default: `true`. A handler that wraps another should forward it.
    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        let _ = (event_type, version);
        true
    }

    /// Whether [`handle`](Self::handle) would do nothing with the message. It is then acknowledged even if the inbox has its id for
    /// another event type. Default: `false`. A handler that wraps another, and has no effect of its own, should forward it.
    fn ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// Handles a message.
    ///
    /// # Errors
    /// [`Failure`]: the transaction is rolled back.
    ///
    /// # Cancel safety
    /// The call may be dropped at its deadline. Its connection is then closed, so nothing is committed.
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure>;
}

/// Handles many messages with one call, so that SQL can be set-based.
#[async_trait]
pub trait BatchHandler<S: InboxStore>: Send + Sync + 'static {
    /// As [`Handler::decode`], for each message.
    ///
    /// # Errors
    /// As [`Handler::decode`].
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        let _ = message;
        Ok(())
    }

    /// As [`Handler::circuit_breaker_ignores`].
    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// As [`Handler::check_routes`].
    ///
    /// # Errors
    /// As [`Handler::check_routes`].
    fn check_routes(&self) -> Result<(), ConfigError> {
        Ok(())
    }

    /// As [`Handler::ignores`].
    fn ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// As [`Handler::routes`].
    fn routes(&self) -> Option<Vec<RouteSummary>> {
        None
    }

    /// As [`Handler::has_route`].
    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        let _ = (event_type, version);
        true
    }

    /// Whether [`handle`](Self::handle) takes the messages one after another and may stop before the last. Default: `false`.
    ///
    /// It may then return results for only the first messages, at least one, and must not have written for the others, which go into
    /// the next transaction. It should stop before a message that would fail: a failure is attributed to the first message, which
    /// runs again alone.
    fn may_stop_early(&self) -> bool {
        false
    }

    /// Handles one or more messages with distinct ids, and returns a result for each in the same order.
    ///
    /// # Errors
    /// [`Failure`] for the whole batch. The call is repeated on halves, down to single messages, so that only the
    /// failing messages spend an attempt.
    ///
    /// # Cancel safety
    /// As [`Handler::handle`].
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure>;
}

/// A handler created from a closure; see [`handler_fn`].
#[derive(Clone, Copy, Debug)]
pub struct HandlerFn<F>(F);

/// Creates a handler from a closure that takes the undecoded message and returns a boxed future.
///
/// For an `async fn`, use [`raw_fn`](crate::raw_fn). The example of [`typed`](crate::typed) shows the form of the closure.
pub const fn handler_fn<C, F>(f: F) -> HandlerFn<F>
where
    F: for<'a> Fn(&'a mut C, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>,
{
    HandlerFn(f)
}

#[async_trait]
impl<S, F> Handler<S> for HandlerFn<F>
where
    S: InboxStore,
    F: for<'a> Fn(&'a mut S::Connection, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>
        + Send
        + Sync
        + 'static,
{
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        (self.0)(db, message).await
    }
}

/// A batch handler created from a closure; see [`batch_fn`].
#[derive(Clone, Copy, Debug)]
pub struct BatchFn<F>(F);

/// Creates a batch handler from a closure that returns a boxed future.
pub const fn batch_fn<C, F>(f: F) -> BatchFn<F>
where
    F: for<'a> Fn(&'a mut C, &'a [&'a Message]) -> BoxFuture<'a, Result<Vec<Handled>, Failure>>,
{
    BatchFn(f)
}

#[async_trait]
impl<S, F> BatchHandler<S> for BatchFn<F>
where
    S: InboxStore,
    F: for<'a> Fn(&'a mut S::Connection, &'a [&'a Message]) -> BoxFuture<'a, Result<Vec<Handled>, Failure>>
        + Send
        + Sync
        + 'static,
{
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        (self.0)(db, messages).await
    }
}
