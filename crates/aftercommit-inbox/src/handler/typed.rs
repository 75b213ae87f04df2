//! Handlers that take a decoded body.

use std::marker::PhantomData;

use aftercommit_core::{ConfigError, Failure, Message};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;

use crate::handler::decode::{decode_with, json};
use crate::handler::routes::{USE_ROUTER, unrouted};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// A handler that takes the JSON body as a `T`; see [`typed`].
pub struct Typed<T, F> {
    handle: F,
    body: PhantomData<fn() -> T>,
}

impl<T, F> std::fmt::Debug for Typed<T, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Typed").field("body", &std::any::type_name::<T>()).finish_non_exhaustive()
    }
}

/// Creates a handler from a closure that takes the [JSON body](json) decoded as `T`. For an `async fn`, use
/// [`typed_fn`](crate::typed_fn).
///
/// A body that does not decode is poison: the message is dead-lettered before it is claimed, and the closure is not
/// called. Outside a [`Router`](crate::Router), it needs [`Consumer::accept_mixed_types`](crate::Consumer::accept_mixed_types).
///
/// ```
/// # struct PgConnection;
/// # async fn insert_invoice(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// use aftercommit_inbox::{Handled, typed};
///
/// #[derive(serde::Deserialize)]
/// struct Order {
///     cents: i64,
/// }
///
/// let handler = typed(|db: &mut PgConnection, order: &Order, _message| {
///     Box::pin(async move {
///         insert_invoice(db, order.cents).await?;
///         Ok(Handled::Applied)
///     })
/// });
/// ```
pub const fn typed<C, T, F>(handle: F) -> Typed<T, F>
where
    F: for<'a> Fn(&'a mut C, &'a T, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>,
{
    Typed { handle, body: PhantomData }
}

#[async_trait]
impl<S, T, F> Handler<S> for Typed<T, F>
where
    S: InboxStore,
    T: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Fn(&'a mut S::Connection, &'a T, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>
        + Send
        + Sync
        + 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        message.decode_once(json::<T>).map(|_| ())
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        Err(unrouted::<T>(USE_ROUTER))
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let body = message.decode_once(json::<T>)?;
        (self.handle)(db, &body, message).await
    }
}

/// A handler with its own decoder; see [`typed_with`].
#[non_exhaustive]
pub struct TypedWith<D, F> {
    decode: D,
    handle: F,
}

impl<D, F> std::fmt::Debug for TypedWith<D, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TypedWith").finish_non_exhaustive()
    }
}

/// Like [`typed`], with your own decoder, for example for Protobuf or Avro.
///
/// The decoder runs once, before the message is claimed. Its errors are poison, unless it returns a [`Failure`] with
/// another class, such as [`Failure::transient`].
///
/// ```
/// # struct PgConnection;
/// # async fn insert_invoice(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// use aftercommit_inbox::{Handled, typed_with};
/// use prost::Message as _;
///
/// #[derive(prost::Message)]
/// struct Order {
///     #[prost(int64, tag = "1")]
///     cents: i64,
/// }
///
/// let handler = typed_with(
///     |message| Ok(Order::decode(message.body.clone().unwrap_or_default())?),
///     |db: &mut PgConnection, order: &Order, _message| {
///         Box::pin(async move {
///             insert_invoice(db, order.cents).await?;
///             Ok(Handled::Applied)
///         })
///     },
/// );
/// ```
pub const fn typed_with<C, T, D, F>(decode: D, handle: F) -> TypedWith<D, F>
where
    D: Fn(&Message) -> Result<T, Failure>,
    F: for<'a> Fn(&'a mut C, &'a T, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>,
{
    TypedWith { decode, handle }
}

#[async_trait]
impl<S, T, D, F> Handler<S> for TypedWith<D, F>
where
    S: InboxStore,
    T: Send + Sync + 'static,
    D: Fn(&Message) -> Result<T, Failure> + Send + Sync + 'static,
    F: for<'a> Fn(&'a mut S::Connection, &'a T, &'a Message) -> BoxFuture<'a, Result<Handled, Failure>>
        + Send
        + Sync
        + 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        decode_with(&self.decode, message).map(drop)
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        Err(unrouted::<T>(USE_ROUTER))
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let body = decode_with(&self.decode, message)?;
        (self.handle)(db, &body, message).await
    }
}
