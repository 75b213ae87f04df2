//! The macro that lists a module's tests.

/// Defines `trials()` from a list of test functions.
macro_rules! trials {
    ($module:literal: $($name:ident),* $(,)?) => {
        pub(crate) fn trials() -> Vec<aftercommit_conformance::trial::Trial> {
            vec![$(super::trial(concat!($module, "::", stringify!($name)), $name)),*]
        }
    };
}
