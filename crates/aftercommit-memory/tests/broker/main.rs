//! Behaviour specific to the in-memory broker, and the mutation tests of the broker suite.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod crashes;
mod modes;
mod mutations;
mod partitions;
mod real_time;
mod single_active;
mod support;
