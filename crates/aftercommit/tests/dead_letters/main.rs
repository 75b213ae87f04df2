//! Browsing, replaying and discarding dead letters, on the in-memory broker.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod browsing;
mod bulk;
mod crashes;
mod fixture;
mod inbox_checks;
mod isolation;
mod offsets;
mod replaying;
mod throttled;
mod wrapped;
