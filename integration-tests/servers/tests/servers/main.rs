//! Tests of the private server nodes. The servers must be installed (`cargo xtask setup`).
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod kafka;
mod lifetime;
mod mysql;
mod private_nodes;
mod pulsar;
