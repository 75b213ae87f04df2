//! Tests against the shared Pulsar server, and against private nodes where they need other server settings.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod deletion;
mod faults;
mod publisher;
mod raw;
mod records;
mod retire;
mod shared;
mod source;
mod support;
mod topology;
