//! Hides the store's types from a running consumer, so that it is compiled once with this crate and not in each application.

use std::any::Any;
use std::future::ready;

use aftercommit_core::{BoxFuture, Fault, StoreError};

/// A store's session or connection.
pub(crate) type Erased = dyn Any + Send;

/// Restores the type. It always matches, because a consumer has one store and shares only sessions of that store's type.
pub(crate) fn downcast<T: 'static>(value: &mut Erased) -> Result<&mut T, StoreError> {
    value.downcast_mut().ok_or_else(|| StoreError::new(Fault::Schema, "the session is of another store"))
}

/// [`downcast`] before a call that returns a boxed future.
pub(crate) fn with_downcast<'a, T: 'static, O: Send + 'a, E: From<StoreError> + Send + 'a>(
    value: &'a mut Erased,
    call: impl FnOnce(&'a mut T) -> BoxFuture<'a, Result<O, E>>,
) -> BoxFuture<'a, Result<O, E>> {
    downcast(value).map_or_else(|error| Box::pin(ready(Err(error.into()))) as _, call)
}
