//! The results that a handler function may have.

use aftercommit_core::Failure;

use crate::handler::Handled;

/// Returns a handler function unchanged. Every constructor accepts any result without it.
pub trait AnyResult: Sized {
    /// Returns `self`.
    #[must_use]
    fn any_result(self) -> Self {
        self
    }
}

impl<F> AnyResult for F {}

/// Converts a function's result to what its handler expects.
pub(crate) fn convert<V: Success<O>, E: Into<Failure>, O>(result: Result<V, E>) -> Result<O, Failure> {
    result.map(V::into_output).map_err(E::into)
}

/// A value that a function may return where its handler expects an `O`.
pub(crate) trait Success<O> {
    const COVERS_BATCH: bool = false;

    fn into_output(self) -> O;
}

impl<O> Success<O> for O {
    fn into_output(self) -> O {
        self
    }
}

/// Expects whatever the function returns. With a plain `O`, a result of `()` would leave the compiler three choices.
#[derive(Debug)]
pub struct Returned<O>(pub(crate) O);

impl<O> Success<Returned<O>> for O {
    fn into_output(self) -> Returned<O> {
        Returned(self)
    }
}

impl Success<Handled> for () {
    fn into_output(self) -> Handled {
        Handled::Applied
    }
}

impl Success<Vec<Handled>> for () {
    const COVERS_BATCH: bool = true;

    fn into_output(self) -> Vec<Handled> {
        vec![Handled::Applied]
    }
}
