//! Functions that a router calls for one event type.

use std::marker::PhantomData;

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;

use super::parameter::{EventParameter, Takes};
use super::{FnHandler, NoState, Signature, State};
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::Target;
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// A function for [`Router::event`](crate::Router::event), which may take the router's state `X`.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit handler",
    label = "expected an `async fn(&mut Connection, &Event[, &Message][, &State]) -> anyhow::Result<()>`",
    note = "the first parameter is the connection, such as `&mut PgConnection`; for a helper that needs a `Transaction`, call `db.begin()`",
    note = "the event must implement `EventType` and `Deserialize`, and the error must be `Send + Sync`",
    note = "a last parameter `&State` needs `.with_state(state)` after the routes, with a state that is `Clone` or in an `Arc`",
    note = "the future must be `Send`: hold no `Rc` or `std::sync::MutexGuard` across an `.await`",
    note = "a closure needs annotated parameters and an annotated error type, and must be `Clone`; capture an `Arc`"
)]
pub trait EventFn<S: InboxStore, E, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Handler<S>>, X>;
}

/// The form of a function that takes the event `E` as its parameter `P`.
pub(super) struct Routed<E, P, By>(PhantomData<fn() -> (E, P, By)>);

impl<E, P, By> Routed<E, P, By> {
    pub(super) const fn handler<F, Args>(function: F) -> FnHandler<Self, F, Args> {
        FnHandler::new(Self(PhantomData), function)
    }
}

#[diagnostic::do_not_recommend]
impl<S, E, X, F, Args, P, By, Rest> EventFn<S, E, X, (NoState, Args, P, By, Rest)> for F
where
    S: InboxStore,
    F: Takes<&'static mut S::Connection, P, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: serde::de::DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, NoState, Handled, Args>,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Handler<S>>, X> {
        Target::Ready(Box::new(Routed::<E, P, By>::handler::<F, Args>(self)))
    }
}

#[diagnostic::do_not_recommend]
impl<S, E, X, F, Args, P, By, Rest> EventFn<S, E, X, (State<X>, Args, P, By, Rest)> for F
where
    S: InboxStore,
    F: Takes<&'static mut S::Connection, P, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: serde::de::DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, State<X>, Handled, Args>,
    X: Clone + Send + Sync + 'static,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Handler<S>>, X> {
        Target::NeedsState(Box::new(|state| {
            Box::new(Routed::<E, P, By>::handler::<F, Args>(self).with_state(state.clone()))
        }))
    }
}

#[async_trait]
impl<S, E, P, By, F, Args, X> Handler<S> for FnHandler<Routed<E, P, By>, F, Args, X>
where
    S: InboxStore,
    E: serde::de::DeserializeOwned + Send + Sync + 'static,
    P: EventParameter<E, By>,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, X, Handled, Args>,
    X: Send + Sync + 'static,
    Args: 'static,
    By: 'static,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        decode_with(&json::<E>, message).map(drop)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let event = decode_with(&json::<E>, message)?;
        self.function.invoke(db, P::value(&event, message)?, message, &self.state).await
    }
}
