//! What each release has stored opens whole after `migrate`.
//!
//! The tests observe only the program's output and the application's tables, so they hold for any schema.
//! `crates/aftercommit-sql/tests/compat/README.md` describes the data.

mod defaults;
mod earlier_releases;
mod release_0_4;
mod sample;
