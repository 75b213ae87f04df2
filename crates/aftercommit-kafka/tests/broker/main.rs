//! Against the shared Kafka server, and nodes of one's own where the server itself must be another.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod answers;
mod closing;
mod faults;
mod first_time;
mod logged;
mod oddities;
mod publisher;
mod raw;
mod records;
mod retention;
#[path = "../conformance/server.rs"]
mod server;
mod start;
mod support;
mod tiers;
mod topology;
