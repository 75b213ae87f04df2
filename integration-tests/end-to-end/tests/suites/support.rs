//! Turns async functions into tests.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::BoxError;

pub(crate) type TestResult = Result<(), BoxError>;

/// The usual limit of a test, including server startup.
pub(crate) const DEADLINE: Duration = Duration::from_secs(600);

pub(crate) fn trial<F: Future<Output = TestResult> + Send + 'static>(
    name: impl Into<String>,
    deadline: Duration,
    run: impl Fn() -> F + Send + Sync + 'static,
) -> Trial {
    Trial::new(name, deadline, Arc::new(move || Box::pin(run())))
}

/// Prefixes the name of each test.
pub(crate) fn under(prefix: &str, trials: Vec<Trial>) -> impl Iterator<Item = Trial> {
    trials.into_iter().map(move |trial| trial.under(prefix))
}

/// Defines `trials()` from a list of test functions. `name = call` names a call of a function that takes arguments.
macro_rules! trials {
    ($module:literal: $($name:ident $(= $call:expr)?),* $(,)?) => {
        pub(crate) fn trials() -> Vec<aftercommit_conformance::trial::Trial> {
            use $crate::support::{DEADLINE, trial};
            vec![$({
                $(let $name = || $call;)?
                trial(concat!($module, "::", stringify!($name)), DEADLINE, $name)
            }),*]
        }
    };
}
