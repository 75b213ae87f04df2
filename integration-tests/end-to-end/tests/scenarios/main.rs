//! Fault scenarios across crates, on the standard test harness.
//!
//! `cargo xtask test` runs each module in a process of its own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod changes;
mod clusters;
mod crashes;
mod harness;
mod instance;
mod killed;
mod mutations;
mod ordered;
mod pgqueue;
mod postgres_faults;
mod python_orders;
mod relay_cases;
mod service;
mod soak_kafka;
mod soak_operations;
mod soak_pulsar;
mod soak_rabbitmq;
mod soak_rocketmq;
mod soak_services_kafka;
mod soak_services_rabbitmq;
mod sources;
mod traces;
mod wiring;
