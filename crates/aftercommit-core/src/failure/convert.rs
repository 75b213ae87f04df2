//! Conversions between [`Failure`] and other errors.

use std::any::Any;
use std::error::Error;
use std::fmt;

use super::Failure;
use crate::BoxError;

// `Failure` can implement neither `Error` nor `Into<BoxError>`: this would then overlap with `From<T> for T`.
impl<E: Into<BoxError> + 'static> From<E> for Failure {
    fn from(mut error: E) -> Self {
        let mut context = None;
        let source = match (&mut error as &mut dyn Any).downcast_mut::<anyhow::Error>() {
            Some(error) => {
                context = error.downcast_ref().map(Self::without_source);
                // anyhow's `Into<BoxError>` hides the type of the error that it holds.
                std::mem::replace(error, fmt::Error.into())
                    .reallocate_into_boxed_dyn_error_without_backtrace()
            }
            None => error.into(),
        };
        Self::caused_by(source.to_string(), source).inherit(context)
    }
}

impl From<Failure> for anyhow::Error {
    fn from(failure: Failure) -> Self {
        // A transparent wrapper hides the outermost error, so `AsError` must be below it.
        let context = failure.without_source();
        Self::new(AsError(failure)).context(context)
    }
}

impl From<Failure> for Box<dyn Error> {
    fn from(failure: Failure) -> Self {
        Box::new(AsError(failure))
    }
}

impl Failure {
    pub(super) fn without_source(&self) -> Self {
        Self { reason: self.reason.clone(), source: None, ..*self }
    }

    /// Takes the class and the delay of a failure that this one wraps.
    pub(super) fn inherit(self, inner: Option<Self>) -> Self {
        let Some(inner) = inner else { return self };
        Self { reason: self.reason, source: self.source, ..inner }
    }
}

/// A failure in another error's chain of sources.
#[derive(Debug)]
pub(super) struct AsError(pub(super) Failure);

impl fmt::Display for AsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.reason)
    }
}

impl Error for AsError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.0.source()?)
    }
}
