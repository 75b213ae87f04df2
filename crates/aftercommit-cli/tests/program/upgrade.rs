//! What each release has stored opens whole after `migrate`.
//!
//! The tests observe only the program's output and the application's tables, so they hold for any schema.
//! `crates/aftercommit-sql/tests/compat/README.md` describes the data.

mod earlier_releases;
mod release_0_4;
mod sample;

/// Declares a module with the name of a test's body, and in it one test for each of these databases.
macro_rules! on_databases {
    ($body:ident: $($test:ident),+) => {
        mod $body {
            $(#[test]
            fn $test() {
                super::$body(crate::upgrade::sample::Store::$test());
            })+
        }
    };
}
use on_databases;
