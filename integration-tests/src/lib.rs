//! What the tests across crates share: databases and queues of their own, private servers, counters read from
//! outside, foreign publishers, the soak and the outage.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

pub mod books;
pub mod counted;
pub mod database;
pub mod events;
pub mod fatal;
pub mod foreign;
pub mod member;
pub mod mortal;
pub mod node;
pub mod outage;
pub mod processor;
pub mod products;
pub mod queue;
pub mod soak;
pub mod suites;
pub mod until;
