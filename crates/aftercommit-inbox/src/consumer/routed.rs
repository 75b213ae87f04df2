//! Chooses a consumer's mode by the kind of its handler.

use super::Consumer;
use crate::handler::Handler;
use crate::lease::{LeaseRouter, LeaseStore};
use crate::store::InboxStore;

/// A [`Handler`], such as a [`Router`](crate::Router), or a [`LeaseRouter`].
///
/// `K` is inferred. It only keeps the implementations from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handler for this store",
    label = "expected a `Router`, a `LeaseRouter` or a `Handler`",
    note = "a router whose functions take `&State` needs `.with_state(state)` after the routes"
)]
pub trait IntoConsumer<S: InboxStore, K> {
    /// Creates the consumer, with default settings.
    fn into_consumer(self, store: S) -> Consumer<S>;
}

#[derive(Debug)]
pub struct Transactional;

#[derive(Debug)]
pub struct Leased;

impl<S: InboxStore, H: Handler<S>> IntoConsumer<S, Transactional> for H {
    fn into_consumer(self, store: S) -> Consumer<S> {
        Consumer::new(store, self)
    }
}

impl<S: LeaseStore> IntoConsumer<S, Leased> for LeaseRouter<S> {
    fn into_consumer(self, store: S) -> Consumer<S> {
        Consumer::leased(store, self)
    }
}
