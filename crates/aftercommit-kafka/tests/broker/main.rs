//! Tests against the shared Kafka server, and against private nodes where the configuration must differ.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod closing;
mod error_responses;
mod fairness;
mod faults;
mod malformed;
mod publisher;
mod raw;
mod read_ahead;
mod readiness;
mod records;
mod redelivery;
mod retention;
mod retire;
mod settings;
mod start;
mod support;
mod tiers;
mod topology;

use test_support::logs;
