//! Handlers that run outside a transaction.

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;

use super::Lease;
use crate::handler::Handled;
use crate::handler::decode::json;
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
    fn routes(&self) -> Option<Vec<String>> {
        None
    }

    /// As [`Handler::has_route`](crate::Handler::has_route).
    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        let _ = (event_type, version);
        true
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
    decode: fn(&Message) -> Result<T, Failure>,
    handle: F,
}

/// Creates a lease handler from an async function that takes the JSON body as a `T`. **It is called for every event type**, so
/// use it for messages without one, or in a [`LeaseRouter`](super::LeaseRouter).
///
/// A body that does not decode is poison. The function returns [`Handled`], or any value for
/// [`commit_with_fn`](Leased::commit_with_fn). Pass the handler to [`Consumer::leased`](crate::Consumer::leased). For other
/// results, see [`AnyResult`](crate::AnyResult).
///
/// ```
/// # async fn send_sms(phone: &str, idempotency_key: &str) -> std::io::Result<()> { Ok(()) }
/// use aftercommit_inbox::{Handled, Lease, leased};
///
/// let handler = leased(|phone: String, lease: Lease| async move {
///     send_sms(&phone, lease.idempotency_key()).await?;
///     Ok(Handled::Applied)
/// });
/// ```
pub const fn leased<T, O, F, Fut>(handle: F) -> Leased<T, F>
where
    T: DeserializeOwned,
    F: Fn(T, Lease) -> Fut,
    Fut: Future<Output = Result<O, Failure>>,
{
    Leased { decode: json::<T>, handle }
}

/// Like [`leased`], for a function that takes the undecoded message.
pub const fn lease_fn<O, F, Fut>(handle: F) -> Leased<Message, F>
where
    F: Fn(Message, Lease) -> Fut,
    Fut: Future<Output = Result<O, Failure>>,
{
    Leased { decode: |message| Ok(message.clone()), handle }
}

impl<T, F> Leased<T, F> {
    /// Like [`commit_with_fn`](Self::commit_with_fn), for a closure that takes the connection, the function's result and the
    /// message, and returns a boxed future.
    pub const fn commit_with<C, O, Fut, G>(self, complete: G) -> CommitWith<T, F, G>
    where
        F: Fn(T, Lease) -> Fut,
        Fut: Future<Output = Result<O, Failure>>,
        G: for<'a> Fn(&'a mut C, &'a O, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>,
    {
        CommitWith { leased: self, complete }
    }

    pub(crate) fn validate(&self, message: &Message) -> Result<(), Failure> {
        (self.decode)(message).map(drop)
    }

    pub(crate) fn call<Fut>(&self, lease: &Lease) -> Result<Fut, Failure>
    where
        F: Fn(T, Lease) -> Fut,
    {
        Ok((self.handle)((self.decode)(lease.message())?, lease.clone()))
    }
}

#[async_trait]
impl<S, T, F, Fut> LeaseHandler<S> for Leased<T, F>
where
    S: InboxStore,
    T: 'static,
    F: Fn(T, Lease) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Handled, Failure>> + Send,
{
    type Output = Handled;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.validate(message)
    }

    async fn handle(&self, lease: &Lease) -> Result<Handled, Failure> {
        self.call(lease)?.await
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

/// A lease handler with writes of its own; see [`Leased::commit_with`].
pub struct CommitWith<T, F, G> {
    leased: Leased<T, F>,
    complete: G,
}

#[async_trait]
impl<S, T, O, F, Fut, G> LeaseHandler<S> for CommitWith<T, F, G>
where
    S: InboxStore,
    T: 'static,
    O: Send + Sync + 'static,
    F: Fn(T, Lease) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send,
    G: for<'a> Fn(&'a mut S::Connection, &'a O, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>
        + Send
        + Sync
        + 'static,
{
    type Output = O;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.leased.validate(message)
    }

    async fn handle(&self, lease: &Lease) -> Result<O, Failure> {
        self.leased.call(lease)?.await
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &O,
        message: &Message,
    ) -> Result<Handled, Failure> {
        (self.complete)(db, output, message).await
    }
}

impl<T, F> std::fmt::Debug for Leased<T, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leased").field("body", &std::any::type_name::<T>()).finish_non_exhaustive()
    }
}

impl<T, F, G> std::fmt::Debug for CommitWith<T, F, G> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommitWith").field("leased", &self.leased).finish_non_exhaustive()
    }
}
