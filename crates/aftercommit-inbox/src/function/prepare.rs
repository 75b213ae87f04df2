//! Functions that run in a transaction before a lease handler's call.

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::event::Routed;
use super::parameter::{EventParameter, Takes};
use super::{FnHandler, NoState, Signature, State};
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::Target;
use crate::lease::Decision;
use crate::store::InboxStore;

/// A function for [`LeaseRouter::before`](crate::LeaseRouter::before), which may take the router's state `X`.
#[diagnostic::on_unimplemented(
    message = "this function cannot run before an aftercommit lease handler",
    label = "expected an `async fn(&mut Connection, &Event[, &Message][, &State]) -> anyhow::Result<Decision>`"
)]
pub trait PrepareFn<S: InboxStore, E, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Prepare<S>>, X>;
}

/// Such a function, together with its state.
#[async_trait]
pub trait Prepare<S: InboxStore>: Send + Sync {
    /// As [`LeaseHandler::prepare`](crate::LeaseHandler::prepare).
    async fn prepare(&self, db: &mut S::Connection, message: &Message) -> Result<Decision, Failure>;
}

#[diagnostic::do_not_recommend]
impl<S, E, X, F, Args, P, By, Rest> PrepareFn<S, E, X, (NoState, Args, P, By, Rest)> for F
where
    S: InboxStore,
    F: Takes<&'static mut S::Connection, P, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, NoState, Decision, Args>,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Prepare<S>>, X> {
        Target::Ready(Box::new(Routed::<E, P, By>::handler::<F, Args>(self)))
    }
}

#[diagnostic::do_not_recommend]
impl<S, E, X, F, Args, P, By, Rest> PrepareFn<S, E, X, (State<X>, Args, P, By, Rest)> for F
where
    S: InboxStore,
    F: Takes<&'static mut S::Connection, P, Rest> + Send + Sync + 'static,
    P: EventParameter<E, By>,
    E: DeserializeOwned + Send + Sync + 'static,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, State<X>, Decision, Args>,
    X: Clone + Send + Sync + 'static,
    Args: 'static,
    By: 'static,
{
    fn into_target(self) -> Target<Box<dyn Prepare<S>>, X> {
        let handler = Routed::<E, P, By>::handler::<F, Args>(self);
        Target::NeedsState(Box::new(|state| Box::new(handler.with_state(state.clone()))))
    }
}

#[async_trait]
impl<S, E, P, By, F, Args, X> Prepare<S> for FnHandler<Routed<E, P, By>, F, Args, X>
where
    S: InboxStore,
    E: DeserializeOwned + Send + Sync + 'static,
    P: EventParameter<E, By>,
    F: for<'a> Signature<'a, &'a mut S::Connection, P::Value<'a>, &'a Message, X, Decision, Args>,
    X: Send + Sync,
{
    async fn prepare(&self, db: &mut S::Connection, message: &Message) -> Result<Decision, Failure> {
        let event = decode_with(&json::<E>, message)?;
        self.function.invoke(db, P::value(&event, message)?, message, &self.state).await
    }
}
