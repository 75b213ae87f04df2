//! Handlers that are plain `async fn`s, with optional shared state.
//!
//! | Constructor | Function |
//! |---|---|
//! | [`typed_fn`], [`typed_with_fn`] | `async fn(&mut Connection, &T[, &Message][, &State]) -> Result<Handled, Failure>` |
//! | [`raw_fn`] | `async fn(&mut Connection, &Message[, &State]) -> Result<Handled, Failure>` |
//! | [`typed_batch_fn`] | `async fn(&mut Connection, &[&T][, &[&Message]][, &State]) -> Result<Vec<Handled>, Failure>` |
//! | [`raw_batch_fn`] | `async fn(&mut Connection, &[&Message][, &State]) -> Result<Vec<Handled>, Failure>` |
//! | [`leased_with_state`] | `async fn(T, Lease, &State) -> Result<Output, Failure>` |
//! | [`Leased::commit_with_fn`](crate::lease::Leased::commit_with_fn) | `async fn(&mut Connection, &Output[, &Message][, &State]) -> Result<Handled, Failure>` |
//!
//! A function takes `&State` last if, and only if, its handler has [state](FnHandler::with_state). With [`AnyResult`], it may
//! return `anyhow::Result<()>` or your own error.
//!
//! ```
//! # use aftercommit_core::Failure;
//! # use aftercommit_inbox::{Consumer, Handled, InboxStore, typed_fn};
//! # struct PgConnection;
//! # async fn insert_invoice(db: &mut PgConnection, cents: i64) -> std::io::Result<()> { Ok(()) }
//! #[derive(serde::Deserialize)]
//! struct Order {
//!     cents: i64,
//! }
//!
//! struct Prices {
//!     shipping: i64,
//! }
//!
//! async fn bill(db: &mut PgConnection, order: &Order, prices: &Prices) -> Result<Handled, Failure> {
//!     insert_invoice(db, order.cents + prices.shipping).await?;
//!     Ok(Handled::Applied)
//! }
//!
//! # fn example(inbox: impl InboxStore<Connection = PgConnection>) {
//! let consumer = Consumer::new(inbox, typed_fn(bill).with_state(Prices { shipping: 490 }));
//! # }
//! ```

pub(crate) mod batch;
pub(crate) mod event;
mod lease;
pub(crate) mod lease_event;
mod parameter;
pub(crate) mod result;
pub(crate) mod signature;
pub(crate) mod single;

use std::marker::PhantomData;

pub use self::batch::{raw_batch_fn, typed_batch_fn};
pub(crate) use self::event::EventFn;
pub use self::lease::leased_with_state;
pub(crate) use self::lease_event::{Call, Commit, CommitFn, LeaseEventFn};
pub use self::result::AnyResult;
pub(crate) use self::result::Converted;
pub(crate) use self::signature::{NoState, Signature, State};
pub use self::single::{raw_fn, typed_fn, typed_with_fn};

/// A handler created from an `async fn`; see the [module](self). The compiler infers `Args` from the function's parameters.
#[non_exhaustive]
pub struct FnHandler<Form, F, Args, X = NoState> {
    form: Form,
    function: F,
    state: X,
    args: PhantomData<fn() -> Args>,
}

impl<Form, F, Args> FnHandler<Form, F, Args> {
    const fn new(form: Form, function: F) -> Self {
        Self { form, function, state: NoState, args: PhantomData }
    }

    /// Passes a reference to `state`, such as an outbox or an HTTP client, as the function's last argument.
    ///
    /// All lanes share it. To share it between handlers too, give each a clone of an `Arc<T>`; the functions still take `&T`.
    #[must_use]
    pub fn with_state<X>(self, state: X) -> FnHandler<Form, F, Args, State<X>> {
        FnHandler { form: self.form, function: self.function, state: State(state), args: PhantomData }
    }
}

impl<Form, F, Args, X> std::fmt::Debug for FnHandler<Form, F, Args, X> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FnHandler").field("function", &std::any::type_name::<F>()).finish_non_exhaustive()
    }
}
