//! `Service` and its test harness, on SQLite and the in-memory broker.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod changes;
mod consumers;
mod defaults;
mod fixture;
mod harness;
mod lifecycle;
mod other_routes;
mod recorded;
mod routing;
mod wiring;
