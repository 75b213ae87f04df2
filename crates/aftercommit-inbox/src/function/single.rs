//! Functions that take one message.

use aftercommit_core::{ConfigError, Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{FnHandler, Signature};
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::{USE_ROUTER, unrouted};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// The form of [`typed_fn`] and [`typed_with_fn`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Decoded<D>(D);

/// The form of [`raw_fn`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Raw;

/// Creates a handler from an `async fn` that takes the connection and the [JSON body](json) as `&T`, and optionally the `&Message`.
///
/// A body that does not decode is poison: the message is dead-lettered before it is claimed. See the [module](super) for an example.
pub const fn typed_fn<T: DeserializeOwned, F, Args>(
    function: F,
) -> FnHandler<Decoded<fn(&Message) -> Result<T, Failure>>, F, Args> {
    FnHandler::new(Decoded(json::<T>), function)
}

/// Like [`typed_fn`], with your own decoder. Its errors are poison, unless it returns a [`Failure`] with another class.
///
/// ```
/// # use aftercommit_core::Failure;
/// # use aftercommit_inbox::{Consumer, Handled, InboxStore, typed_with_fn};
/// # struct PgConnection;
/// use prost::Message as _;
///
/// #[derive(prost::Message)]
/// struct Order {
///     #[prost(int64, tag = "1")]
///     cents: i64,
/// }
///
/// async fn bill(db: &mut PgConnection, order: &Order) -> Result<Handled, Failure> {
///     Ok(Handled::Applied)
/// }
///
/// # fn example(inbox: impl InboxStore<Connection = PgConnection>) {
/// let handler = typed_with_fn(|message| Ok(Order::decode(message.body.clone().unwrap_or_default())?), bill);
/// let consumer = Consumer::new(inbox, handler).accept_mixed_types();
/// # }
/// ```
pub const fn typed_with_fn<T, D, F, Args>(decode: D, function: F) -> FnHandler<Decoded<D>, F, Args>
where
    D: Fn(&Message) -> Result<T, Failure>,
{
    FnHandler::new(Decoded(decode), function)
}

/// Creates a handler from an `async fn` that takes the connection and the undecoded `&Message`.
pub const fn raw_fn<F, Args>(function: F) -> FnHandler<Raw, F, Args> {
    FnHandler::new(Raw, function)
}

#[async_trait]
impl<S, T, D, F, Args, X> Handler<S> for FnHandler<Decoded<D>, F, Args, X>
where
    S: InboxStore,
    T: Send + Sync + 'static,
    D: Fn(&Message) -> Result<T, Failure> + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a T, &'a Message, X, Handled, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        decode_with(&self.form.0, message).map(drop)
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        Err(unrouted::<T>(USE_ROUTER))
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let body = decode_with(&self.form.0, message)?;
        self.function.invoke(db, &body, message, &self.state).await
    }
}

#[async_trait]
impl<S, F, Args, X> Handler<S> for FnHandler<Raw, F, Args, X>
where
    S: InboxStore,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a Message, (), X, Handled, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.function.invoke(db, message, (), &self.state).await
    }
}
