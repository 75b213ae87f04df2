//! Behaviour specific to the in-memory broker, and the mutation switches of the broker suite.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod crashes;
mod real_time;
#[path = "../stage/mod.rs"]
mod stage;
mod switches;
