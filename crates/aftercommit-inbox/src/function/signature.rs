//! The parameter lists that a handler function may have.

use std::borrow::Borrow;
use std::marker::PhantomData;

use aftercommit_core::Failure;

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

/// Implemented by every async function that takes `A` and `B`, then optionally `C`, then the state if there is one.
///
/// `AsyncFn` cannot replace it, because stable Rust cannot require that trait's future to be `Send`. `Args` only keeps the
/// implementations apart.
#[diagnostic::on_unimplemented(
    message = "this function does not have the signature of an aftercommit handler",
    label = "expected an `async fn({A}, {B}, …) -> Result<{Output}, Failure>`",
    note = "to return `anyhow::Result`, your own error or `()`, import `AnyResult` and pass `function.any_result()`, or use `Router::event`",
    note = "typed_fn takes `async fn(&mut Connection, &T)`, optionally followed by `&Message`; raw_fn takes `async fn(&mut Connection, &Message)`",
    note = "the batch forms take `&[&T]` or `&[&Message]` and return `Vec<Handled>`",
    note = "leased_with_state takes `async fn(T, Lease, &State)`; commit_with_fn takes `async fn(&mut Connection, &Output)`",
    note = "a last parameter `&State` needs `.with_state(state)`, and `.with_state(state)` needs that parameter",
    note = "the future must be `Send`: hold no `Rc` or `std::sync::MutexGuard` across an `.await`",
    note = "a closure needs annotated parameters and cannot borrow what it captures; pass that as state"
)]
pub trait Signature<'a, A, B, C, X, Output, Args>: Send + Sync + 'static {
    /// The function's future.
    type Future: Future<Output = Result<Output, Failure>> + Send + 'a;

    /// Calls the function with the arguments that it takes.
    fn invoke(&self, a: A, b: B, c: C, state: &'a X) -> Self::Future;

    /// Whether a batch function's only result stands for all its messages.
    #[doc(hidden)]
    fn has_one_result(&self) -> bool {
        false
    }
}

#[diagnostic::do_not_recommend]
impl<'a, F, Fut, A, B, C, O> Signature<'a, A, B, C, NoState, O, [(); 2]> for F
where
    F: Fn(A, B) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send + 'a,
{
    type Future = Fut;

    fn invoke(&self, a: A, b: B, _: C, _: &'a NoState) -> Fut {
        self(a, b)
    }
}

#[diagnostic::do_not_recommend]
impl<'a, F, Fut, A, B, C, O> Signature<'a, A, B, C, NoState, O, [(); 3]> for F
where
    F: Fn(A, B, C) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send + 'a,
{
    type Future = Fut;

    fn invoke(&self, a: A, b: B, c: C, _: &'a NoState) -> Fut {
        self(a, b, c)
    }
}

#[diagnostic::do_not_recommend]
impl<'a, F, Fut, A, B, C, X, T, O> Signature<'a, A, B, C, State<X>, O, [PhantomData<T>; 3]> for F
where
    F: Fn(A, B, &'a T) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send + 'a,
    X: Borrow<T>,
    T: ?Sized + 'static,
{
    type Future = Fut;

    fn invoke(&self, a: A, b: B, _: C, state: &'a State<X>) -> Fut {
        self(a, b, state.0.borrow())
    }
}

#[diagnostic::do_not_recommend]
impl<'a, F, Fut, A, B, C, X, T, O> Signature<'a, A, B, C, State<X>, O, [PhantomData<T>; 4]> for F
where
    F: Fn(A, B, C, &'a T) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send + 'a,
    X: Borrow<T>,
    T: ?Sized + 'static,
{
    type Future = Fut;

    fn invoke(&self, a: A, b: B, c: C, state: &'a State<X>) -> Fut {
        self(a, b, c, state.0.borrow())
    }
}
