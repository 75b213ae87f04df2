//! Behaviour that only RocketMQ has, on servers with its default settings unless a test specifies others.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod connection;
mod fifo;
mod groups;
mod identity;
mod interop;
mod limits;
mod read_only;
mod renewal;
mod retire;
mod support;
mod topology;
