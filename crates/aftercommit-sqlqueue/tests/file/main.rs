//! Behaviour specific to the file queue: leases, the clock and file faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod contents;
mod damage;
mod dropped;
mod faults;
mod leases;
mod support;
mod trouble;
