//! Functions that write the result of a lease handler's call.

use std::marker::PhantomData;
use std::sync::Arc;

use aftercommit_core::{Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{FnHandler, NoState, Signature, State};
use crate::handler::Handled;
use crate::handler::decode::{decode_with, json};
use crate::handler::routes::Target;
use crate::store::InboxStore;

/// The second function of [`LeaseRouter::event_with_commit`](crate::LeaseRouter::event_with_commit), for the event `E` and the result `O`.
#[diagnostic::on_unimplemented(
    message = "this function cannot commit the result of an aftercommit lease handler",
    label = "expected an `async fn(&mut Connection, &Event, &Output[, &State]) -> anyhow::Result<()>`",
    note = "it may leave out an output of `()`, or take `&Output[, &Message]` instead of the event and the output"
)]
pub trait CommitFn<S: InboxStore, E, O, X, Args> {
    #[doc(hidden)]
    fn into_target(self) -> Target<Box<dyn Commit<S, O>>, X>;
}

/// A function that writes the result of a [`Call`](super::Call), together with its state.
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

/// Chooses a function's two arguments after the connection. It need not take the second.
trait Arguments<E, O>: 'static {
    /// The first argument's type.
    type First: Sync + 'static;
    /// The second argument's type.
    type Second: Sync + 'static;
    /// The event, or `()` if neither argument is the event.
    type Decoded: Send + Sync;

    /// Decodes what the arguments need.
    fn decode(message: &Message) -> Result<Self::Decoded, Failure>;

    /// Returns the arguments.
    fn select<'a>(
        decoded: &'a Self::Decoded,
        output: &'a O,
        message: &'a Message,
    ) -> (&'a Self::First, &'a Self::Second);
}

#[derive(Debug)]
pub struct OutputFirst;

impl<E, O: Sync + 'static> Arguments<E, O> for OutputFirst {
    type First = O;
    type Second = Message;
    type Decoded = ();

    fn decode(_: &Message) -> Result<(), Failure> {
        Ok(())
    }

    fn select<'a>((): &'a (), output: &'a O, message: &'a Message) -> (&'a O, &'a Message) {
        (output, message)
    }
}

#[derive(Debug)]
pub struct EventFirst;

impl<E: DeserializeOwned + Send + Sync + 'static, O: Sync + 'static> Arguments<E, O> for EventFirst {
    type First = E;
    type Second = O;
    type Decoded = Arc<E>;

    fn decode(message: &Message) -> Result<Arc<E>, Failure> {
        decode_with(&json::<E>, message)
    }

    fn select<'a>(event: &'a Arc<E>, output: &'a O, _: &'a Message) -> (&'a E, &'a O) {
        (event, output)
    }
}

/// The form of a [`CommitFn`] with the [`Arguments`] `A`.
struct Committing<E, A>(PhantomData<fn() -> (E, A)>);

/// Implements [`CommitFn`] for one of the [`Arguments`], with the given [`Signature`]s without and with state.
///
/// Each form is in the header of its own implementation, so that the compiler can rule it out even for a generic function.
macro_rules! commit_fn {
    (
        $arguments:ty: ($first:ty, $second:ty), output $output:ty,
        <$($plain_generic:ident),*> $plain:ty, <$($generic:ident $(: ?$sized:ident)?),*> $with_state:ty
    ) => {
        #[diagnostic::do_not_recommend]
        impl<S: InboxStore, E, X, F, $($plain_generic),*> CommitFn<S, E, $output, X, (NoState, $plain, $arguments)> for F
        where
            F: for<'a> Signature<'a, &'a mut S::Connection, &'a $first, &'a $second, NoState, Handled, $plain>,
            E: DeserializeOwned + Send + Sync + 'static,
            $output: Sync + 'static,
            $plain: 'static,
        {
            fn into_target(self) -> Target<Box<dyn Commit<S, $output>>, X> {
                let form = Committing::<E, $arguments>(PhantomData);
                Target::Ready(Box::new(FnHandler::<_, _, $plain>::new(form, self)))
            }
        }

        #[diagnostic::do_not_recommend]
        impl<S: InboxStore, E, X, F, $($generic $(: ?$sized)?),*>
            CommitFn<S, E, $output, X, (State<X>, $with_state, $arguments)> for F
        where
            F: for<'a> Signature<'a, &'a mut S::Connection, &'a $first, &'a $second, State<X>, Handled, $with_state>,
            E: DeserializeOwned + Send + Sync + 'static,
            $output: Sync + 'static,
            X: Clone + Send + Sync + 'static,
            $with_state: 'static,
        {
            fn into_target(self) -> Target<Box<dyn Commit<S, $output>>, X> {
                let handler = FnHandler::<_, _, $with_state>::new(Committing::<E, $arguments>(PhantomData), self);
                Target::NeedsState(Box::new(|state| Box::new(handler.with_state(state.clone()))))
            }
        }
    };
}

commit_fn!(OutputFirst: (O, Message), output O, <O, Args> Args, <O, Args> Args);
commit_fn!(EventFirst: (E, O), output O, <O> [(); 3], <O, T: ?Sized> [PhantomData<T>; 4]);
// Only `()` may be left out. If a call returns the event's own type, a function with one such parameter takes the output.
commit_fn!(EventFirst: (E, ()), output (), <> [(); 2], <T: ?Sized> [PhantomData<T>; 3]);

#[async_trait]
impl<S: InboxStore, E, O, A, F, Args, X> Commit<S, O> for FnHandler<Committing<E, A>, F, Args, X>
where
    E: DeserializeOwned + Send + Sync + 'static,
    O: Sync,
    A: Arguments<E, O>,
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a A::First, &'a A::Second, X, Handled, Args>,
    X: Send + Sync,
{
    async fn commit(
        &self,
        db: &mut S::Connection,
        output: &O,
        message: &Message,
    ) -> Result<Handled, Failure> {
        let decoded = A::decode(message)?;
        let (first, second) = A::select(&decoded, output, message);
        self.function.invoke(db, first, second, &self.state).await
    }
}
