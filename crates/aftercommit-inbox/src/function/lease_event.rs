//! Functions that a lease router calls for one event type, for their external effect.

use std::marker::PhantomData;

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::parameter::{EventParameter, LeaseParameter, Takes};
use super::{FnHandler, NoState, Signature, State};
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::Target;
use crate::lease::Lease;

/// A function for [`LeaseRouter::event`](crate::LeaseRouter::event), which returns an `O` and may take the router's state `X`.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit lease handler",
    label = "expected an `async fn(&Event, &Lease[, &State]) -> anyhow::Result<…>`",
    note = "the event must implement `EventType` and `Deserialize`, and the error must be `Send + Sync`",
    note = "to write a result to the database, use `LeaseRouter::event_with_commit`",
    note = "a last parameter `&State` needs `.with_state(state)` after the routes, with a state that is `Clone` or in an `Arc`"
)]
pub trait LeaseEventFn<E, O, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Call<O>>, X>;
}

/// A function with an external effect, together with its state.
#[async_trait]
pub trait Call<O>: Send + Sync {
    /// As [`LeaseHandler::decode`](crate::LeaseHandler::decode).
    fn decode(&self, message: &Message) -> Result<(), Failure>;

    /// As [`LeaseHandler::handle`](crate::LeaseHandler::handle).
    async fn call(&self, lease: &Lease) -> Result<O, Failure>;
}

/// The form of a function that takes the event `E` as its parameter `P`, and the lease as `L`.
struct Calling<E, P, By, L>(PhantomData<fn() -> (E, P, By, L)>);

#[diagnostic::do_not_recommend]
impl<E, O, X, F, Args, P, By, L, Rest> LeaseEventFn<E, O, X, (NoState, Args, P, By, L, Rest)> for F
where
    F: Takes<P, L, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    L: LeaseParameter,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, P::Value<'a>, L::Value<'a>, (), NoState, O, Args>,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Call<O>>, X> {
        Target::Ready(Box::new(FnHandler::<_, _, Args>::new(Calling::<E, P, By, L>(PhantomData), self)))
    }
}

#[diagnostic::do_not_recommend]
impl<E, O, X, F, Args, P, By, L, Rest> LeaseEventFn<E, O, X, (State<X>, Args, P, By, L, Rest)> for F
where
    F: Takes<P, L, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    L: LeaseParameter,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, P::Value<'a>, L::Value<'a>, (), State<X>, O, Args>,
    X: Clone + Send + Sync + 'static,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Call<O>>, X> {
        let handler = FnHandler::<_, _, Args>::new(Calling::<E, P, By, L>(PhantomData), self);
        Target::NeedsState(Box::new(|state| Box::new(handler.with_state(state.clone()))))
    }
}

#[async_trait]
impl<E, O, P, By, L, F, Args, X> Call<O> for FnHandler<Calling<E, P, By, L>, F, Args, X>
where
    E: DeserializeOwned + Send + Sync + 'static,
    P: EventParameter<E, By>,
    L: LeaseParameter,
    F: for<'a> Signature<'a, P::Value<'a>, L::Value<'a>, (), X, O, Args>,
    X: Send + Sync,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        decode_with(&json::<E>, message).map(drop)
    }

    async fn call(&self, lease: &Lease) -> Result<O, Failure> {
        let event = decode_with(&json::<E>, lease.message())?;
        self.function.invoke(P::value(&event, lease.message())?, L::value(lease), (), &self.state).await
    }
}
