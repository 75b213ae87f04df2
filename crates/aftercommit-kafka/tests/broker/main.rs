//! Tests against the shared Kafka server, and against private nodes where the configuration must differ.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod answers;
mod closing;
mod fairness;
mod faults;
mod first_time;
mod logged;
mod oddities;
mod publisher;
mod raw;
mod read_ahead;
mod records;
mod retention;
#[path = "../conformance/server.rs"]
mod server;
mod settings;
mod start;
mod support;
mod tiers;
mod topology;
