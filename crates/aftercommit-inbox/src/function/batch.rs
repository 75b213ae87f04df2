//! Functions that take many messages.

use std::marker::PhantomData;
use std::sync::Arc;

use aftercommit_core::{ConfigError, Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{FnHandler, Signature};
use crate::handler::decode::json;
use crate::handler::routes::unrouted;
use crate::handler::{BatchHandler, Handled};
use crate::store::InboxStore;

/// The form of [`typed_batch_fn`].
#[derive(Debug)]
#[non_exhaustive]
pub struct TypedBatch<T>(PhantomData<fn() -> T>);

/// The form of [`raw_batch_fn`].
#[derive(Debug)]
#[non_exhaustive]
pub struct RawBatch;

/// Creates a [batch handler](BatchHandler) from an `async fn` that takes the connection and the [JSON bodies](json) as `&[&T]`, and
/// optionally their `&[&Message]`. A body that does not decode is dead-lettered without affecting its batch.
///
/// It does not select by event type, as [`event_batch_fn`](crate::event_batch_fn) does. So its consumer must
/// [accept mixed types](crate::Consumer::accept_mixed_types).
///
/// ```
/// # use aftercommit_core::Failure;
/// # use aftercommit_inbox::{Consumer, Handled, InboxStore, typed_batch_fn};
/// # struct PgConnection;
/// # async fn add_revenue(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
/// #[derive(serde::Deserialize)]
/// struct Order {
///     cents: i64,
/// }
///
/// async fn book(db: &mut PgConnection, orders: &[&Order]) -> Result<Vec<Handled>, Failure> {
///     add_revenue(db, orders.iter().map(|order| order.cents).sum()).await?;
///     Ok(vec![Handled::Applied; orders.len()])
/// }
///
/// # fn example(inbox: impl InboxStore<Connection = PgConnection>) {
/// let consumer = Consumer::batch(inbox, typed_batch_fn(book)).accept_mixed_types();
/// # }
/// ```
pub const fn typed_batch_fn<T, F, Args>(function: F) -> FnHandler<TypedBatch<T>, F, Args> {
    FnHandler::new(TypedBatch(PhantomData), function)
}

/// Creates a [batch handler](BatchHandler) from an `async fn` that takes the connection and the undecoded `&[&Message]`.
pub const fn raw_batch_fn<F, Args>(function: F) -> FnHandler<RawBatch, F, Args> {
    FnHandler::new(RawBatch, function)
}

#[async_trait]
impl<S, T, F, Args, X> BatchHandler<S> for FnHandler<TypedBatch<T>, F, Args, X>
where
    S: InboxStore,
    T: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a [&'a T], &'a [&'a Message], X, Vec<Handled>, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        message.decode_once(json::<T>).map(drop)
    }

    fn check_routes(&self) -> Result<(), ConfigError> {
        Err(unrouted::<T>("implement EventType for it and use event_batch_fn"))
    }

    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let decoded: Vec<Arc<T>> =
            messages.iter().map(|message| message.decode_once(json::<T>)).collect::<Result<_, _>>()?;
        let bodies: Vec<&T> = decoded.iter().map(Arc::as_ref).collect();
        let handled = self.function.invoke(db, &bodies, messages, &self.state).await?;
        Ok(if self.function.has_one_result() { handled.repeat(messages.len()) } else { handled })
    }
}

#[async_trait]
impl<S, F, Args, X> BatchHandler<S> for FnHandler<RawBatch, F, Args, X>
where
    S: InboxStore,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a [&'a Message], (), X, Vec<Handled>, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let handled = self.function.invoke(db, messages, (), &self.state).await?;
        Ok(if self.function.has_one_result() { handled.repeat(messages.len()) } else { handled })
    }
}
