//! Handlers that are plain `async fn`s, with optional shared state.
//!
//! | Constructor | Function |
//! |---|---|
//! | [`typed_fn`], [`typed_with_fn`] | `async fn(&mut Connection, &T[, &Message][, &State])` |
//! | [`raw_fn`] | `async fn(&mut Connection, &Message[, &State])` |
//! | [`event_batch_fn`], [`typed_batch_fn`] | `async fn(&mut Connection, &[&T][, &[&Message]][, &State])` |
//! | [`raw_batch_fn`] | `async fn(&mut Connection, &[&Message][, &State])` |
//!
//! A function takes `&State` last if, and only if, its handler has [state](FnHandler::with_state). As for
//! [`Router::event`](crate::Router::event), it returns `()` or [`Handled`](crate::Handled), and any error that converts into a
//! [`Failure`](aftercommit_core::Failure). A batch function returns one `Handled` for each message, or `()` if all were applied.
//!
//! A closure can replace the function. It is cloned for each call, so it should capture an `Arc` instead of a large value.
//!
//! The `typed` forms do not select by event type. A consumer starts with one only in a [`Router`](crate::Router), or if it
//! [accepts mixed types](crate::Consumer::accept_mixed_types).
//!
//! ```
//! # use aftercommit_inbox::{Consumer, InboxStore, Router, typed_fn};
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
//! async fn bill(db: &mut PgConnection, order: &Order, prices: &Prices) -> anyhow::Result<()> {
//!     insert_invoice(db, order.cents + prices.shipping).await?;
//!     Ok(())
//! }
//!
//! # fn example(inbox: impl InboxStore<Connection = PgConnection>) {
//! let handler = typed_fn(bill).with_state(Prices { shipping: 490 });
//! let consumer = Consumer::new(inbox, Router::new().on_type("order.placed", handler));
//! # }
//! ```

pub(crate) mod batch;
pub(crate) mod commit;
pub(crate) mod event;
mod event_batch;
pub(crate) mod lease_event;
mod parameter;
pub(crate) mod prepare;
pub(crate) mod result;
pub(crate) mod signature;
pub(crate) mod single;

use std::marker::PhantomData;

pub use self::batch::{raw_batch_fn, typed_batch_fn};
pub(crate) use self::commit::{Commit, CommitFn};
pub(crate) use self::event::EventFn;
pub use self::event_batch::event_batch_fn;
pub(crate) use self::lease_event::{Call, LeaseEventFn};
pub(crate) use self::prepare::{Prepare, PrepareFn};
pub use self::result::AnyResult;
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
