//! Functions that a router calls for one event type.

use aftercommit_core::Message;
use futures_util::future::Either;
use serde::de::DeserializeOwned;

use super::{Converted, NoState, Signature, State, typed_fn};
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// A function for [`Router::event`](crate::Router::event), which may take the router's state `X`.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit handler",
    label = "expected an `async fn(&mut Connection, &Event[, &Message][, &State]) -> anyhow::Result<()>`",
    note = "the event must implement `EventType` and `Deserialize`, and the error must be `Send + Sync`",
    note = "a last parameter `&State` needs `.with_state(state)` after the routes, with a state that is `Clone` or in an `Arc`",
    note = "the future must be `Send`: hold no `Rc` or `std::sync::MutexGuard` across an `.await`"
)]
pub trait EventFn<S: InboxStore, E, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<S, X>;
}

/// A handler, or the function that creates it from the state.
pub(crate) type Target<S, X> =
    Either<Box<dyn Handler<S>>, Box<dyn FnOnce(&X) -> Box<dyn Handler<S>> + Send + Sync>>;

#[diagnostic::do_not_recommend]
impl<S: InboxStore, E, X, F: Send + Sync + 'static, Args: 'static> EventFn<S, E, X, (NoState, Args)> for F
where
    E: DeserializeOwned + Send + Sync + 'static,
    Converted<F>: for<'a> Signature<'a, &'a mut S::Connection, &'a E, &'a Message, NoState, Handled, Args>,
{
    fn into_target(self) -> Target<S, X> {
        Either::Left(Box::new(typed_fn::<E, _, Args>(Converted(self))))
    }
}

#[diagnostic::do_not_recommend]
impl<S: InboxStore, E, X, F: Send + Sync + 'static, Args: 'static> EventFn<S, E, X, (State<X>, Args)> for F
where
    E: DeserializeOwned + Send + Sync + 'static,
    Converted<F>: for<'a> Signature<'a, &'a mut S::Connection, &'a E, &'a Message, State<X>, Handled, Args>,
    X: Clone + Send + Sync + 'static,
{
    fn into_target(self) -> Target<S, X> {
        Either::Right(Box::new(|state| {
            Box::new(typed_fn::<E, _, Args>(Converted(self)).with_state(state.clone()))
        }))
    }
}
