//! Handlers that run outside a transaction.

use std::marker::PhantomData;

use aftercommit_core::{ConfigError, Failure, Message, RouteSummary};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{CalleeId, Decision, Lease};
use crate::function::result::{Success, convert};
use crate::handler::Handled;
use crate::handler::decode::json;
use crate::handler::routes::unrouted;
use crate::store::InboxStore;

/// Handles one message under a [`Lease`]. [`LeaseRouter`](super::LeaseRouter) creates one from functions.
#[async_trait]
pub trait LeaseHandler<S: InboxStore>: Send + Sync + 'static {
    /// What [`handle`](Self::handle) passes to [`complete`](Self::complete), such as a receipt.
    type Output: Send + Sync + 'static;

    /// As [`Handler::decode`](crate::Handler::decode).
    ///
    /// # Errors
    /// [`Failure`], usually poison.
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        let _ = message;
        Ok(())
    }

    /// Whether the message needs no call. It then takes no lease, is recorded as applied, and is no success for the circuit breaker.
    /// Default: `false`. A handler that wraps another should forward this and the next two methods.
    fn ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// As [`Handler::circuit_breaker_ignores`](crate::Handler::circuit_breaker_ignores).
    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// As [`Handler::routes`](crate::Handler::routes).
    fn routes(&self) -> Option<Vec<RouteSummary>> {
        None
    }

    /// As [`Handler::check_routes`](crate::Handler::check_routes).
    ///
    /// # Errors
    /// As [`Handler::check_routes`](crate::Handler::check_routes).
    fn check_routes(&self) -> Result<(), ConfigError> {
        Ok(())
    }

    /// As [`Handler::has_route`](crate::Handler::has_route).
    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        let _ = (event_type, version);
        true
    }

    /// In a [verified](crate::Consumer::verified) consumer, identifies the program that gets the message, if all its effects are in
    /// the transaction that claims it. That claim excludes a concurrent duplicate, so a first delivery takes no lease, and messages
    /// with the same callee may [share a call](Self::handle_batch). The handler must then not block its thread.
    ///
    /// Default: `None`, so that every call has a lease. A handler that wraps another should forward this and `handle_batch`.
    fn callee(&self, message: &Message) -> Option<CalleeId> {
        let _ = message;
        None
    }

    /// Passes one or more messages to their [callee](Self::callee), in this order. It replaces [`handle`](Self::handle) for them if
    /// [`max_batch`](crate::Consumer::max_batch) exceeds 1. The inbox then shows which have been committed.
    ///
    /// # Errors
    /// [`Failure`]: several messages are split, and run again. By default it always fails.
    ///
    /// # Cancel safety
    /// As [`handle`](Self::handle).
    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let _ = leases;
        Err(Failure::infrastructure(
            "the handler cannot send batches; implement LeaseHandler::handle_batch, or remove max_batch",
        ))
    }

    /// Whether the message's call needs a [preparation](Self::prepare). Default: `false`. A handler that wraps another should forward both.
    fn needs_preparation(&self, message: &Message) -> bool {
        let _ = message;
        false
    }

    /// Runs in a transaction before the first call, under the lease, and decides whether there is a call. It commits once for a
    /// message, so a retry, a takeover or a replay only repeats the call.
    ///
    /// # Errors
    /// [`Failure`]: its writes are rolled back, and the message is retried or dead-lettered.
    ///
    /// # Cancel safety
    /// As [`Handler::handle`](crate::Handler::handle).
    async fn prepare(&self, db: &mut S::Connection, message: &Message) -> Result<Decision, Failure> {
        let _ = (db, message);
        Ok(Decision::Call)
    }

    /// Performs the external effect, at least once. It holds no transaction and no connection.
    ///
    /// # Errors
    /// [`Failure`]: the message is retried or dead-lettered.
    ///
    /// # Cancel safety
    /// The call may be dropped at its deadline. The next attempt then waits for one lease duration.
    async fn handle(&self, lease: &Lease) -> Result<Self::Output, Failure>;

    /// Writes the handler's own rows and outbox events. They commit with the inbox record, once, and only for the holder of
    /// the lease. After a conflict or a lost connection it runs again with the same output.
    ///
    /// # Errors
    /// [`Failure`]: if its class is retried, only the completion runs again, with the same output, until it commits or the message
    /// is dead-lettered. A replay or a restart calls [`handle`](Self::handle) again.
    ///
    /// # Cancel safety
    /// As [`Handler::handle`](crate::Handler::handle).
    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &Self::Output,
        message: &Message,
    ) -> Result<Handled, Failure>;

    /// Returns the result of [`complete`](Self::complete), if that would write nothing. The completion may then skip it, and share its
    /// commit with those of other messages. Default: `None`.
    fn result_without_writes(&self, output: &Self::Output, message: &Message) -> Option<Handled> {
        let _ = (output, message);
        None
    }
}

/// A lease handler created from a function; see [`leased`].
pub struct Leased<T, F> {
    handle: F,
    body: PhantomData<fn() -> T>,
}

/// Creates a lease handler from an async function that takes the JSON body as a `T`. It does not select by event type, so a
/// consumer starts with it only in a [`LeaseRouter`](super::LeaseRouter), or if it [accepts mixed types](crate::Consumer::accept_mixed_types).
///
/// A body that does not decode is poison. The function returns `()` or [`Handled`], and any error that converts into a [`Failure`].
///
/// ```
/// # async fn send_sms(phone: &str, idempotency_key: &str) -> std::io::Result<()> { Ok(()) }
/// use aftercommit_inbox::{Lease, leased};
///
/// async fn notify(phone: String, lease: Lease) -> anyhow::Result<()> {
///     send_sms(&phone, lease.idempotency_key()).await?;
///     Ok(())
/// }
///
/// let handler = leased(notify);
/// ```
pub const fn leased<T, F, Fut>(handle: F) -> Leased<T, F>
where
    T: DeserializeOwned,
    F: Fn(T, Lease) -> Fut,
{
    Leased { handle, body: PhantomData }
}

#[async_trait]
impl<S, T, F, Fut, V, E> LeaseHandler<S> for Leased<T, F>
where
    S: InboxStore,
    T: DeserializeOwned + 'static,
    F: Fn(T, Lease) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<V, E>> + Send,
    V: Success<Handled>,
    E: Into<Failure>,
{
    type Output = Handled;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        json::<T>(message).map(drop)
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        Err(unrouted::<T>("route it with LeaseRouter::event or on_type"))
    }

    async fn handle(&self, lease: &Lease) -> Result<Handled, Failure> {
        let call = self.call(lease)?;
        convert(call.await)
    }

    async fn complete(
        &self,
        _: &mut S::Connection,
        handled: &Handled,
        _: &Message,
    ) -> Result<Handled, Failure> {
        Ok(*handled)
    }

    fn result_without_writes(&self, handled: &Handled, _: &Message) -> Option<Handled> {
        Some(*handled)
    }
}

impl<T: DeserializeOwned, F> Leased<T, F> {
    /// It is not async, so that the body need not be `Send`.
    fn call<Fut>(&self, lease: &Lease) -> Result<Fut, Failure>
    where
        F: Fn(T, Lease) -> Fut,
    {
        let body = json(lease.message())?;
        Ok((self.handle)(body, lease.clone()))
    }
}

impl<T, F> std::fmt::Debug for Leased<T, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leased").field("body", &std::any::type_name::<T>()).finish_non_exhaustive()
    }
}
