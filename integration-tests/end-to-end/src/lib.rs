//! Support for the tests across crates: databases, queues, private servers, recorded metrics and independent clients.
//!
//! Functions here panic when an operation fails or times out. Their futures are not cancel safe: a dropped one may
//! leave its work partly done.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

pub mod cpu;
pub mod crash_harness;
pub mod crash_process;
pub mod database;
pub mod events;
pub mod foreign;
pub mod inbox_fixtures;
pub mod metrics;
pub mod node;
pub mod products;
pub mod queue;
pub mod soak_process;
pub mod test_consumer;
// Included, because a dependency would link every fixture into this crate's programs.
#[path = "../../test-support/src/until.rs"]
pub mod until;

/// Twelve random hexadecimal digits, for the name of a schema, queue or topic on a shared server.
#[must_use]
pub fn unique_suffix() -> String {
    uuid::Uuid::new_v4().simple().to_string()[..12].to_owned()
}
