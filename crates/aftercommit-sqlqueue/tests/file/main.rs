//! Behaviour specific to the file queue: leases, the clock and file faults.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod cancellation;
mod contents;
mod damage;
mod faults;
mod inbox_faults;
mod leases;
mod ordered;
mod support;
