//! The parameter lists that a handler function may have.

use std::borrow::Borrow;
use std::marker::PhantomData;

use aftercommit_core::Failure;
use futures_util::future::{FutureExt as _, Map};

use super::result::{Success, convert};

/// The state of a handler that has none.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NoState;

/// The state of a handler after [`with_state`](super::FnHandler::with_state).
#[non_exhaustive]
pub struct State<X>(pub(super) X);

impl<X> std::fmt::Debug for State<X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").finish_non_exhaustive()
    }
}

/// Implemented by every async function that takes `A` and `B`, then optionally `C`, then the state if there is one,
/// and whose result converts to `Result<Output, Failure>`.
///
/// `AsyncFn` cannot replace it, because stable Rust cannot require that trait's future to be `Send`. An async closure that uses what
/// it captures is only `FnOnce`, so each call takes a clone. `Args` only keeps the implementations apart.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit handler",
    label = "expected an `async fn({A}, {B}, …) -> anyhow::Result<()>`",
    note = "the function may also return `{Output}`, and any error that converts into `Failure`",
    note = "typed_fn takes `async fn(&mut Connection, &T)`, optionally followed by `&Message`; raw_fn takes `async fn(&mut Connection, &Message)`",
    note = "the batch forms take `&[&T]` or `&[&Message]`",
    note = "a last parameter `&State` needs `.with_state(state)`, and `.with_state(state)` needs that parameter",
    note = "the future must be `Send`: hold no `Rc` or `std::sync::MutexGuard` across an `.await`",
    note = "a closure needs annotated parameters and an annotated error type, and must be `Clone`; capture an `Arc`"
)]
pub trait Signature<'a, A, B, C, X, Output, Args>: Send + Sync + 'static {
    /// The function's future.
    type Future: Future<Output = Result<Output, Failure>> + Send + 'a;

    /// Calls the function with the arguments that it takes.
    fn invoke(&self, a: A, b: B, c: C, state: &'a X) -> Self::Future;

    /// Whether a batch function's only result stands for all its messages.
    fn has_one_result(&self) -> bool;
}

macro_rules! signature {
    ($state:ty, $args:ty, |$c:pat_param, $x:pat_param| ($($value:expr => $parameter:ty),*) $(, $X:ident as $T:ident)?) => {
        #[diagnostic::do_not_recommend]
        impl<'a, F, Fut, A, B, C, V, E, O: 'a $(, $X, $T)?> Signature<'a, A, B, C, $state, O, $args> for F
        where
            F: FnOnce(A, B $(, $parameter)*) -> Fut + Clone + Send + Sync + 'static,
            Fut: Future<Output = Result<V, E>> + Send + 'a,
            V: Success<O> + 'a,
            E: Into<Failure> + 'a,
            $($X: Borrow<$T>, $T: ?Sized + 'static,)?
        {
            type Future = Map<Fut, fn(Result<V, E>) -> Result<O, Failure>>;

            fn invoke(&self, a: A, b: B, $c: C, $x: &'a $state) -> Self::Future {
                self.clone()(a, b $(, $value)*).map(convert)
            }

            fn has_one_result(&self) -> bool {
                V::COVERS_BATCH
            }
        }
    };
}

signature!(NoState, [(); 2], |_, _| ());
signature!(NoState, [(); 3], |c, _| (c => C));
signature!(State<X>, [PhantomData<T>; 3], |_, state| (state.0.borrow() => &'a T), X as T);
signature!(State<X>, [PhantomData<T>; 4], |c, state| (c => C, state.0.borrow() => &'a T), X as T);
