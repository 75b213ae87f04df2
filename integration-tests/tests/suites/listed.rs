//! How a module names its trials.

/// The trials of a module, by name.
macro_rules! trials {
    ($module:literal: $($name:ident),* $(,)?) => {
        pub(crate) fn trials() -> Vec<aftercommit_conformance::trial::Trial> {
            vec![$(super::trial(concat!($module, "::", stringify!($name)), $name)),*]
        }
    };
}
