//! Builds the lab's errors, each with its advice.

#[cfg(feature = "pulsar")]
pub(crate) mod pulsar;

use std::error::Error;
use std::io;

use aftercommit::core::BoxError;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{Advice, describe};

/// An error without a cause.
pub(crate) fn failed(what: impl Into<String>) -> CommandError {
    CommandError::failed(what, Advice::of(None, None).text)
}

/// For `map_err`: names the failed operation. Unlike [`CommandError::context`], it knows the errors of Pulsar's REST API, and never
/// suggests `--allow-unsafe-setting`, which a run does not take.
pub(crate) fn doing<E: Into<BoxError>>(what: impl Into<String>) -> impl FnOnce(E) -> CommandError {
    let what: String = what.into();
    move |cause| {
        let cause: BoxError = cause.into();
        CommandError::failed(format!("{what}: {}", describe(&*cause)), advice(&*cause).text)
    }
}

fn advice(cause: &(dyn Error + 'static)) -> Advice {
    #[cfg(feature = "pulsar")]
    if let Some(error) = cause.downcast_ref::<pulsar::Error>() {
        return error.advice();
    }
    Advice::of(Some(cause), None)
}

/// The error for an operation that did not finish in time.
pub(crate) fn timed_out(what: impl Into<String>) -> CommandError {
    doing(what)(io::Error::from(io::ErrorKind::TimedOut))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_without_a_cause_suggests_the_log() {
        assert!(failed("stuck").advice().unwrap().contains("RUST_LOG"));
    }
}
