//! Fixtures shared by the tests of the broker crates.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

pub mod broker;
pub mod message;
pub mod server;
