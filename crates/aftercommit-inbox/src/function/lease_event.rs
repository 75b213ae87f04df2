//! Functions that a lease router calls for one event type.

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::event::Routed;
use super::parameter::{EventParameter, Takes};
use super::{FnHandler, NoState, Signature, State};
use crate::handler::Handled;
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::Target;
use crate::lease::Lease;
use crate::store::InboxStore;

/// A function for [`LeaseRouter::event`](crate::LeaseRouter::event), which returns an `O` and may take the router's state `X`.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit lease handler",
    label = "expected an `async fn(&Event, Lease[, &State]) -> anyhow::Result<{O}>`",
    note = "the event must implement `EventType` and `Deserialize`, and the error must be `Send + Sync`",
    note = "to write a result to the database, use `LeaseRouter::event_with_commit`",
    note = "a last parameter `&State` needs `.with_state(state)` after the routes, with a state that is `Clone` or in an `Arc`"
)]
pub trait LeaseEventFn<E, O, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Call<O>>, X>;
}

/// The second function of [`LeaseRouter::event_with_commit`](crate::LeaseRouter::event_with_commit), which takes an `O`.
#[diagnostic::on_unimplemented(
    message = "this function cannot commit the result of an aftercommit lease handler",
    label = "expected an `async fn(&mut Connection, &Output[, &Message][, &State]) -> anyhow::Result<()>`"
)]
pub trait CommitFn<S: InboxStore, O, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Commit<S, O>>, X>;
}

/// A function with an external effect, together with its state.
#[async_trait]
pub trait Call<O>: Send + Sync {
    /// As [`LeaseHandler::decode`](crate::LeaseHandler::decode).
    fn decode(&self, message: &Message) -> Result<(), Failure>;

    /// As [`LeaseHandler::handle`](crate::LeaseHandler::handle).
    async fn call(&self, lease: &Lease) -> Result<O, Failure>;
}

/// A function that writes the result of a [`Call`], together with its state.
#[async_trait]
pub trait Commit<S: InboxStore, O>: Send + Sync {
    /// As [`LeaseHandler::complete`](crate::LeaseHandler::complete).
    async fn commit(&self, db: &mut S::Connection, output: &O, message: &Message)
    -> Result<Handled, Failure>;

    /// As [`LeaseHandler::result_without_writes`](crate::LeaseHandler::result_without_writes).
    fn result_without_writes(&self, output: &O) -> Option<Handled> {
        let _ = output;
        None
    }
}

#[diagnostic::do_not_recommend]
impl<E, O, X, F, Args, P, By, Rest> LeaseEventFn<E, O, X, (NoState, Args, P, By, Rest)> for F
where
    F: Takes<P, Lease, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, P::Value<'a>, Lease, (), NoState, O, Args>,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Call<O>>, X> {
        Target::Ready(Box::new(Routed::<E, P, By>::handler::<F, Args>(self)))
    }
}

#[diagnostic::do_not_recommend]
impl<E, O, X, F, Args, P, By, Rest> LeaseEventFn<E, O, X, (State<X>, Args, P, By, Rest)> for F
where
    F: Takes<P, Lease, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, P::Value<'a>, Lease, (), State<X>, O, Args>,
    X: Clone + Send + Sync + 'static,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Call<O>>, X> {
        Target::NeedsState(Box::new(|state| {
            Box::new(Routed::<E, P, By>::handler::<F, Args>(self).with_state(state.clone()))
        }))
    }
}

#[async_trait]
impl<E, O, P, By, F, Args, X> Call<O> for FnHandler<Routed<E, P, By>, F, Args, X>
where
    E: DeserializeOwned + Send + Sync + 'static,
    P: EventParameter<E, By>,
    F: for<'a> Signature<'a, P::Value<'a>, Lease, (), X, O, Args>,
    X: Send + Sync,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        decode_with(&json::<E>, message).map(drop)
    }

    async fn call(&self, lease: &Lease) -> Result<O, Failure> {
        let event = decode_with(&json::<E>, lease.message())?;
        self.function.invoke(P::value(&event, lease.message())?, lease.clone(), (), &self.state).await
    }
}

/// The form of a [`CommitFn`].
struct Committing;

#[diagnostic::do_not_recommend]
impl<S: InboxStore, O: Sync + 'static, X, F, Args: 'static> CommitFn<S, O, X, (NoState, Args)> for F
where
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a O, &'a Message, NoState, Handled, Args>,
{
    fn into_target(self) -> Target<Box<dyn Commit<S, O>>, X> {
        Target::Ready(Box::new(FnHandler::<_, _, Args>::new(Committing, self)))
    }
}

#[diagnostic::do_not_recommend]
impl<S: InboxStore, O: Sync + 'static, X, F, Args: 'static> CommitFn<S, O, X, (State<X>, Args)> for F
where
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a O, &'a Message, State<X>, Handled, Args>,
    X: Clone + Send + Sync + 'static,
{
    fn into_target(self) -> Target<Box<dyn Commit<S, O>>, X> {
        Target::NeedsState(Box::new(|state| {
            Box::new(FnHandler::<_, _, Args>::new(Committing, self).with_state(state.clone()))
        }))
    }
}

#[async_trait]
impl<S: InboxStore, O: Sync, F, Args, X: Send + Sync> Commit<S, O> for FnHandler<Committing, F, Args, X>
where
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a O, &'a Message, X, Handled, Args>,
{
    async fn commit(
        &self,
        db: &mut S::Connection,
        output: &O,
        message: &Message,
    ) -> Result<Handled, Failure> {
        self.function.invoke(db, output, message, &self.state).await
    }
}
