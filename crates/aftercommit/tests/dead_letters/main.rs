//! Browsing, replaying and discarding dead letters, on the in-memory broker.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod bulk;
mod crashes;
mod guarded;
mod isolation;
mod looking;
mod position;
mod replaying;
mod stage;
mod throttled;
