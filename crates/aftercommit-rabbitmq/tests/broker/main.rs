//! Tests against the shared RabbitMQ server.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]
#![allow(clippy::disallowed_methods, reason = "these tests settle deliveries directly")]

mod confirm_order;
mod declaration;
mod delivery_limit;
mod faults;
mod management;
mod publisher;
mod raw;
mod read_only;
mod replicas;
mod restarts;
mod retire;
mod source;
mod standby;
mod support;
mod tiers;
mod topology;
mod unusual_frames;
